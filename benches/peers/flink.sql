-- The jobs in Flink SQL. A section is a job, or the tables of a data set. Flink SQL cannot express w5 and q6, and has no lambdas for `items`.

-- sensors
CREATE TABLE e (sensor_id STRING, temperature DOUBLE, seq BIGINT, ts BIGINT, t AS TO_TIMESTAMP_LTZ(ts, 3), WATERMARK FOR t AS t) WITH ($input)
-- ticks
CREATE TABLE e (symbol STRING, price DOUBLE, ts BIGINT, t AS TO_TIMESTAMP_LTZ(ts, 3), WATERMARK FOR t AS t) WITH ($input)
-- clicks
CREATE TABLE e (user_id STRING, `value` BIGINT, ts BIGINT, t AS TO_TIMESTAMP_LTZ(ts, 3), WATERMARK FOR t AS t) WITH ($input)
-- auth
CREATE TABLE e (type STRING, user_id STRING, amount DOUBLE, seq BIGINT, ts BIGINT, t AS TO_TIMESTAMP_LTZ(ts, 3), WATERMARK FOR t AS t) WITH ($input)
-- orders
CREATE TABLE e (type STRING, order_id STRING, ts BIGINT, t AS TO_TIMESTAMP_LTZ(ts, 3), WATERMARK FOR t AS t) WITH ($input)
-- changes
CREATE TABLE e (seq BIGINT, payload ROW<`after` ROW<id STRING, total DOUBLE>>) WITH ($input)
-- sparse
CREATE TABLE e (sensor_id STRING, temperature DOUBLE, seq BIGINT) WITH ($input)
-- rows
CREATE TABLE e (`at` STRING, ts BIGINT, sensor_id STRING, temperature DOUBLE, seq BIGINT) WITH ($input, 'csv.ignore-parse-errors' = 'true')
-- requests
CREATE TABLE e (line STRING, t AS TO_TIMESTAMP(REGEXP_EXTRACT(line, '\[([^\]]+)\]', 1), 'dd/MMM/yyyy:HH:mm:ss Z'), WATERMARK FOR t AS t) WITH ($input);
CREATE VIEW requests AS SELECT t, REGEXP_EXTRACT(line, '"\S+ (\S+) ', 1) AS path, CAST(REGEXP_EXTRACT(line, '" \d+ (\d+)$', 1) AS BIGINT) AS size FROM e
-- nexmark
CREATE TABLE e (event_type STRING, id BIGINT, name STRING, city STRING, state STRING, itemName STRING, description STRING,
    initialBid BIGINT, reserve BIGINT, expires TIMESTAMP_LTZ(3), seller BIGINT, category BIGINT, auction BIGINT, bidder BIGINT, price BIGINT,
    channel STRING, url STRING, extra STRING, `dateTime` TIMESTAMP_LTZ(3), WATERMARK FOR `dateTime` AS `dateTime`)
WITH ($input, 'json.timestamp-format.standard' = 'ISO-8601');
CREATE TABLE side (key BIGINT, `value` STRING) WITH ($side);
CREATE VIEW person AS SELECT id, name, city, state, `dateTime` FROM e WHERE event_type = 'Person';
CREATE VIEW auction AS SELECT id, itemName, description, initialBid, reserve, `dateTime`, expires, seller, category, extra FROM e WHERE event_type = 'Auction';
CREATE VIEW bid AS SELECT auction, bidder, price, channel, url, `dateTime`, extra FROM e WHERE event_type = 'Bid'

-- w1
SELECT sensor_id, temperature, seq FROM e WHERE temperature > 50
-- w2
SELECT seq, sensor_id AS sensor, temperature * 1.8 + 32 AS temp_f FROM e WHERE temperature > 90
-- w3
SELECT sensor_id AS sensor, window_start AS `start`, COUNT(*) AS n, SUM(temperature) AS total
FROM TUMBLE(TABLE e, DESCRIPTOR(t), INTERVAL '10' SECOND) GROUP BY sensor_id, window_start, window_end
-- w4
SELECT sensor_id AS sensor, window_start AS `start`, COUNT(*) AS n, SUM(temperature) AS total
FROM HOP(TABLE e, DESCRIPTOR(t), INTERVAL '10' SECOND, INTERVAL '30' SECOND) GROUP BY sensor_id, window_start, window_end
-- w6
SELECT user_id AS `user`, MIN(ts) AS a, MAX(ts) AS b, COUNT(*) AS n, MAX(`value`) AS m FROM e GROUP BY user_id, SESSION(t, INTERVAL '10' SECOND)
-- w7
SELECT user_id AS `user`, a, b FROM (SELECT * FROM e WHERE type = 'Login' OR type = 'Transfer' AND amount > 9000) MATCH_RECOGNIZE (
    PARTITION BY user_id ORDER BY t MEASURES L.seq AS a, T.seq AS b AFTER MATCH SKIP TO NEXT ROW
    PATTERN (L X* T) WITHIN INTERVAL '5' MINUTE DEFINE L AS type = 'Login', X AS type = 'Login', T AS type = 'Transfer')
-- w8
SELECT a, b, c FROM (SELECT * FROM e WHERE type <> 'Transfer' OR amount > 5000) MATCH_RECOGNIZE (
    PARTITION BY user_id ORDER BY t MEASURES L.seq AS a, P.seq AS b, T.seq AS c AFTER MATCH SKIP TO NEXT ROW
    PATTERN (L X* P Y* T) WITHIN INTERVAL '5' MINUTE
    DEFINE L AS type = 'Login', X AS type IN ('Login', 'Transfer'), P AS type = 'PwChange', Y AS type IN ('Login', 'PwChange'), T AS type = 'Transfer')
-- w9
SELECT symbol, a, b, n FROM e MATCH_RECOGNIZE (
    PARTITION BY symbol ORDER BY t MEASURES A.ts AS a, LAST(B.ts) AS b, COUNT(B.ts) AS n AFTER MATCH SKIP TO LAST C
    PATTERN (A B{3,} C) WITHIN INTERVAL '1' MINUTE DEFINE B AS B.price > COALESCE(LAST(B.price, 1), A.price), C AS C.price < LAST(B.price))
-- w10
SELECT o.order_id AS id, o.ts AS a, p.ts AS b FROM e o JOIN e p ON o.order_id = p.order_id
WHERE o.type = 'Order' AND p.type = 'Payment' AND p.t BETWEEN o.t - INTERVAL '10' SECOND AND o.t + INTERVAL '10' SECOND
-- w11
SELECT window_start AS `start`, COUNT(DISTINCT sensor_id) AS d
FROM TUMBLE(TABLE e, DESCRIPTOR(t), INTERVAL '1' SECOND) WHERE temperature > 50 GROUP BY window_start, window_end

-- nested
SELECT payload.`after`.id AS id, seq FROM e WHERE payload.`after`.total > 50
-- optional
SELECT sensor_id, temperature, seq FROM e WHERE temperature > 50
-- lines
SELECT path, SUM(size) AS `bytes` FROM TUMBLE(TABLE requests, DESCRIPTOR(t), INTERVAL '10' SECOND) GROUP BY path, window_start, window_end
-- csv
SELECT sensor_id, temperature, seq FROM e WHERE temperature > 50

-- q0
SELECT auction, bidder, price, `dateTime`, extra FROM bid
-- q1
SELECT auction, bidder, price * 0.908e0 AS price, `dateTime`, extra FROM bid
-- q2
SELECT auction, price FROM bid WHERE MOD(auction, 123) = 0
-- q3
SELECT name, city, state, a.id FROM auction a JOIN person p ON seller = p.id WHERE category = 10 AND state IN ('OR', 'ID', 'CA')
-- q4
SELECT category, AVG(best) AS mean FROM (
    SELECT MAX(price) AS best, category FROM auction a JOIN bid b ON id = auction WHERE b.`dateTime` BETWEEN a.`dateTime` AND expires GROUP BY id, category)
GROUP BY category
-- q5
WITH counts AS (SELECT auction, COUNT(*) AS num, window_start, window_end
    FROM HOP(TABLE bid, DESCRIPTOR(`dateTime`), INTERVAL '2' SECOND, INTERVAL '10' SECOND) GROUP BY auction, window_start, window_end)
SELECT auction, num, c.window_start AS `start` FROM counts c
JOIN (SELECT MAX(num) AS most, window_start, window_end FROM counts GROUP BY window_start, window_end) m
ON c.window_start = m.window_start AND c.window_end = m.window_end AND num >= most
-- q7
SELECT auction, price, bidder, `dateTime`, extra FROM bid
JOIN (SELECT MAX(price) AS best, window_start, window_end FROM TUMBLE(TABLE bid, DESCRIPTOR(`dateTime`), INTERVAL '10' SECOND) GROUP BY window_start, window_end)
ON price = best WHERE `dateTime` BETWEEN window_start AND window_end
-- q8
SELECT id, name, p.window_start AS starttime
FROM (SELECT id, name, window_start, window_end FROM TUMBLE(TABLE person, DESCRIPTOR(`dateTime`), INTERVAL '10' SECOND) GROUP BY id, name, window_start, window_end) p
JOIN (SELECT seller, window_start, window_end FROM TUMBLE(TABLE auction, DESCRIPTOR(`dateTime`), INTERVAL '10' SECOND) GROUP BY seller, window_start, window_end) a
ON id = seller AND p.window_start = a.window_start AND p.window_end = a.window_end
-- q9
SELECT id, itemName, description, initialBid, reserve, `dateTime`, expires, seller, category, extra, auction, bidder, price, bid_dateTime, bid_extra FROM (
    SELECT a.*, auction, bidder, price, b.`dateTime` AS bid_dateTime, b.extra AS bid_extra,
        ROW_NUMBER() OVER (PARTITION BY id ORDER BY price DESC, b.`dateTime`) AS nth
    FROM auction a JOIN bid b ON id = auction WHERE b.`dateTime` BETWEEN a.`dateTime` AND expires)
WHERE nth <= 1
-- q10
SELECT auction, bidder, price, `dateTime`, extra, DATE_FORMAT(`dateTime`, 'yyyy-MM-dd') AS dt, DATE_FORMAT(`dateTime`, 'HH:mm') AS hm FROM bid
-- q11
SELECT bidder, COUNT(*) AS bid_count, SESSION_START(`dateTime`, INTERVAL '10' SECOND) AS starttime, SESSION_END(`dateTime`, INTERVAL '10' SECOND) AS endtime
FROM bid GROUP BY bidder, SESSION(`dateTime`, INTERVAL '10' SECOND)
-- q12
SELECT bidder, COUNT(*) AS bid_count FROM bid GROUP BY bidder
-- q13
SELECT auction, bidder, price, CAST(`dateTime` AS TIMESTAMP(3)) AS `dateTime`, `value` FROM bid JOIN side ON MOD(auction, 10000) = key
-- q14
SELECT auction, bidder, price * 0.908e0 AS price,
    CASE WHEN HOUR(`dateTime`) IN (7, 19) THEN 'otherTime' WHEN HOUR(`dateTime`) BETWEEN 8 AND 18 THEN CAST('dayTime' AS STRING) ELSE 'nightTime' END AS bidTimeType,
    `dateTime`, extra, CHAR_LENGTH(extra) - CHAR_LENGTH(REPLACE(extra, 'c', '')) AS c_counts
FROM bid WHERE price * 908 > 1000000000 AND price * 908 < 50000000000
-- q15
SELECT DATE_FORMAT(`dateTime`, 'yyyy-MM-dd') AS `day`, $report FROM bid GROUP BY DATE_FORMAT(`dateTime`, 'yyyy-MM-dd')
-- q16
SELECT channel, DATE_FORMAT(`dateTime`, 'yyyy-MM-dd') AS `day`, MAX(DATE_FORMAT(`dateTime`, 'HH:mm')) AS `minute`, $report
FROM bid GROUP BY channel, DATE_FORMAT(`dateTime`, 'yyyy-MM-dd')
-- q17
SELECT auction, DATE_FORMAT(`dateTime`, 'yyyy-MM-dd') AS `day`, $bids, MIN(price) AS min_price, MAX(price) AS max_price, AVG(price) AS avg_price, SUM(price) AS sum_price
FROM bid GROUP BY auction, DATE_FORMAT(`dateTime`, 'yyyy-MM-dd')
-- q18
SELECT auction, bidder, price, channel, url, `dateTime`, extra
FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY bidder, auction ORDER BY `dateTime` DESC) AS nth FROM bid) WHERE nth <= 1
-- q19
SELECT * FROM (SELECT *, ROW_NUMBER() OVER (PARTITION BY auction ORDER BY price DESC) AS rank_number FROM bid) WHERE rank_number <= 10
-- q20
SELECT auction, bidder, price, channel, url, CAST(b.`dateTime` AS TIMESTAMP(3)) AS `dateTime`, b.extra, itemName, description, initialBid, reserve,
    CAST(a.`dateTime` AS TIMESTAMP(3)) AS auction_dateTime, expires, seller, category, a.extra AS auction_extra
FROM bid b JOIN auction a ON auction = id WHERE category = 10
-- q21
SELECT * FROM (SELECT auction, bidder, price, channel,
    CASE LOWER(channel) WHEN 'apple' THEN '0' WHEN 'google' THEN '1' WHEN 'facebook' THEN '2' WHEN 'baidu' THEN '3'
        ELSE REGEXP_EXTRACT(url, '(&|^)channel_id=([^&]*)', 2) END AS channel_id FROM bid)
WHERE channel_id IS NOT NULL
-- q22
SELECT auction, bidder, price, channel, SPLIT_INDEX(url, '/', 3) AS dir1, SPLIT_INDEX(url, '/', 4) AS dir2, SPLIT_INDEX(url, '/', 5) AS dir3 FROM bid
