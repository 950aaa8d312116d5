-- The jobs for DuckDB, whose results are the reference. Those of Nexmark are in tests/nexmark/oracle.py.

-- w1
select sensor_id, temperature, seq from e where temperature > 50
-- w2
select seq, sensor_id as sensor, temperature * 1.8 + 32 as temp_f from e where temperature > 90
-- w3
select sensor_id as sensor, ts // 10000 * 10000 as start, count(*) as n, sum(temperature) as total from e group by all
-- w4
select sensor, (pane - k) * 10000 as start, sum(n)::bigint as n, sum(total) as total
from (select sensor_id as sensor, ts // 10000 as pane, count(*) as n, sum(temperature) as total from e group by all), range(3) r(k) group by all
-- w5
select symbol, max(ts) as at, sum(volume)::bigint as v, round(sum(price * volume), 2) as pv
from (select symbol, ts, price, volume, (row_number() over (partition by symbol order by ts) - 1) // 100 as nth from e) group by symbol, nth having count(*) = 100
-- w6
with marked as (select user_id, ts, value, coalesce(ts - lag(ts) over (partition by user_id order by ts) > 10000, true) as opens from e)
select user_id as user, min(ts) as a, max(ts) as b, count(*) as n, max(value) as m
from (select *, sum(opens::int) over (partition by user_id order by ts) as nth from marked) group by user_id, nth
-- w7
select user_id as user, seq as a, next.seq as b from (
    select *, min(if(type = 'Transfer', {ts: ts, seq: seq}, null)) over (partition by user_id order by ts desc) as next
    from e where type = 'Login' or type = 'Transfer' and amount > 9000)
where type = 'Login' and next.ts - ts <= 300000
-- w8
with transfers as (
    select type, user_id, ts, seq, min(if(type = 'Transfer', {ts: ts, seq: seq}, null)) over later as transfer, min(if(type = 'Logout', ts, null)) over later as logout
    from e where type <> 'Transfer' or amount > 5000 window later as (partition by user_id order by ts desc))
select seq as a, change.seq as b, change.transfer.seq as c
from (select *, min(if(type = 'PwChange', {seq: seq, transfer: transfer}, null)) over (partition by user_id order by ts desc) as change from transfers)
where type = 'Login' and change.transfer.ts - ts <= 300000 and coalesce(logout > change.transfer.ts, true)
-- w9
with marked as (select symbol, ts, coalesce(price <= lag(price) over w, true) as falls, lead(ts) over w as next from e window w as (partition by symbol order by ts))
select symbol, min(ts) as a, max(ts) as b, count(*) - 1 as n from (select *, sum(falls::int) over (partition by symbol order by ts) as nth from marked)
group by symbol, nth having n >= 3 and count(next) = count(*)
-- w10
select order_id as id, min(ts) filter (type = 'Order') as a, min(ts) filter (type = 'Payment') as b from e group by order_id having abs(b - a) <= 10000
-- w11
select ts // 1000 * 1000 as start, count(distinct sensor_id) as d from e where temperature > 50 group by all
-- nested
select payload.after.id as id, seq from e where payload.after.total > 50
-- items
select seq, list_sum([item.quantity * item.price for item in payload.after.items]) as total from e
-- optional
select sensor_id, temperature, seq from e where temperature > 50
-- lines
select request.path as path, sum(request.size::bigint) as bytes
from (select strptime(regexp_extract(value, '\[([^\]]+)\]', 1), '%d/%b/%Y:%H:%M:%S %z') as time,
    regexp_extract(value, '"(\S+) (\S+) [^"]*" (\d+) (\d+)$', ['method', 'path', 'status', 'size']) as request from e)
group by request.path, epoch_ms(time) // 10000
-- csv
select sensor_id, temperature, seq from e where temperature > 50
