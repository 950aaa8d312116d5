#!/usr/bin/env python3
"""gen.py N [SEED]: N Nexmark events as JSON lines, in order of time.

Of every 50 events 1 is a person, 3 are auctions and 46 are bids. Half of the bids go to a hot auction, three
quarters come from a hot bidder, and ids may be up to 10 ahead of the newest one, as in the benchmark.
Unlike in Nexmark, events are 10 ms apart and 3 hours pass after every 5000, so that a small input has many windows,
several hours and two days. One price in ten is rounded to one digit, so that there are ties. No auction is open
for longer than 34 s.
"""
import json
import random
import sys
from datetime import datetime, timedelta

START = datetime(2026, 1, 1, 4, 0, 0)
STATES = ["AZ", "CA", "ID", "OR", "WA", "WY"]
CITIES = ["Tucson", "Fresno", "Nampa", "Salem", "Tacoma", "Casper"]
BRANDS = ["Google", "Facebook", "Baidu", "Apple"]


def written(ms):
    return (START + timedelta(milliseconds=ms)).isoformat(timespec="milliseconds") + "Z"


def events(n, seed=1):
    rnd = random.Random(seed)

    def word(longest):
        return "".join(rnd.choices("abcdefgh", k=rnd.randint(3, longest)))

    def price():
        cents = round(100 * 10 ** rnd.uniform(0, 6))
        return round(cents, 1 - len(str(cents))) if rnd.random() < 0.1 else cents

    def recent(count, span):
        return 1000 + rnd.randrange(max(count - span, 0), count + 10)

    def hot(count):
        return 1000 + (count - 1) // 100 * 100

    def page():
        return f"https://shop.example/{word(5)}/{word(5)}/{word(5)}/item.htm?query=1"

    brands = [(name, page()) for name in BRANDS]
    others = [(f"channel-{i}", page() + (f"&channel_id={i * 7919}" if i % 10 else "")) for i in range(10000)]
    persons = auctions = 0
    for i in range(n):
        ms = i * 10 + i // 5000 * 3 * 3600 * 1000
        if i % 50 == 0:
            yield dict(event_type="Person", id=1000 + persons, name=word(8),
                       emailAddress=f"{word(7)}@{word(5)}.example", creditCard=f"0000 0000 0000 {rnd.randrange(10000):04}",
                       city=rnd.choice(CITIES), state=rnd.choice(STATES), dateTime=written(ms), extra=word(20))
            persons += 1
        elif i % 50 <= 3:
            opening = price()
            yield dict(event_type="Auction", id=1000 + auctions, itemName=word(20), description=word(40),
                       initialBid=opening, reserve=opening + price(), dateTime=written(ms),
                       expires=written(ms + rnd.randint(1, 33333)),
                       seller=hot(persons) if rnd.random() < 0.75 else recent(persons, 1000),
                       category=rnd.randint(10, 14), extra=word(20))
            auctions += 1
        else:
            channel, url = rnd.choice(brands if rnd.random() < 0.5 else others)
            yield dict(event_type="Bid", auction=hot(auctions) if rnd.random() < 0.5 else recent(auctions, 100),
                       bidder=hot(persons) + 1 if rnd.random() < 0.75 else recent(persons, 1000),
                       price=price(), channel=channel, url=url, dateTime=written(ms), extra=word(20))


if __name__ == "__main__":
    if len(sys.argv) < 2:
        sys.exit(__doc__)
    for event in events(*map(int, sys.argv[1:3])):
        print(json.dumps(event, separators=(",", ":")))
