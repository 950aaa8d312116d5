-- The jobs for Siddhi. SiddhiRunner.java sends each line to the stream that its `type` names, and reads the stream `Result`.

-- sensors
define stream SensorReading (ts long, sensor_id string, temperature double, seq long);
-- ticks
define stream StockTick (ts long, symbol string, price double, volume long);
-- auth
define stream Login (ts long, user_id string, ip string, seq long);
define stream Transfer (ts long, user_id string, amount double, seq long);
-- w1
from SensorReading[temperature > 50.0] select sensor_id, temperature, seq insert into Result;
-- w2
from SensorReading[temperature > 90.0] select seq, sensor_id as sensor, temperature * 1.8 + 32.0 as temp_f insert into Result;
-- w3
from SensorReading#window.externalTimeBatch(ts, 10 sec, 0)
select sensor_id as sensor, ts / 10000L * 10000L as start, count() as n, sum(temperature) as total, avg(temperature) as mean
group by sensor_id insert into Result;
-- w5
partition with (symbol of StockTick) begin
    from StockTick#window.lengthBatch(100)
    select symbol, ts as `at`, sum(volume) as v, sum(price * volume) as pv insert into Result;
end;
-- w7
partition with (user_id of Login, user_id of Transfer) begin
    from every l = Login -> t = Transfer[amount > 9000.0] within 5 min
    select l.user_id as user, l.seq as a, t.seq as b insert into Result;
end;
-- w11
from SensorReading[temperature > 50.0]#window.externalTimeBatch(ts, 1 sec, 0)
select ts / 1000L * 1000L as start, distinctCount(sensor_id) as d insert into Result;
