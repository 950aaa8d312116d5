"""A Kafka client that shares no code with librdkafka."""

import json
from contextlib import closing
from functools import cache

from kafka import KafkaAdminClient, KafkaConsumer, KafkaProducer, TopicPartition
from kafka.partitioner.default import murmur2
from kafka.structs import OffsetAndMetadata

from avro_sample import avro_differences, avro_sample, packed_file  # noqa: F401
from registry import avro_decode, avro_encode, registered, start_registry, set_registry_up  # noqa: F401
from secure_front import start_front, start_token_endpoint  # noqa: F401

ADDRESS = None
open_transaction = None


def admin():
    return closing(KafkaAdminClient(bootstrap_servers=ADDRESS))


def create(topic, partitions, config):
    with admin() as client:
        client.create_topics({topic: {"num_partitions": partitions, "replication_factor": 1, "configs": {"retention.ms": "-1", **config}}})


def delete_group(group: str) -> None:
    with admin() as client:
        client.delete_groups([group])


def grow(topic, partitions):
    with admin() as client:
        client.create_partitions({topic: partitions})


def delete_before(topic, partition, offset):
    with admin() as client:
        client.delete_records({TopicPartition(topic, partition): offset})


def to_bytes(value):
    """`{"hex": …}` is binary, a string is text, and anything else is JSON."""
    if isinstance(value, dict) and list(value) == ["hex"]:
        return bytes.fromhex(value["hex"])
    return None if value is None else (value if isinstance(value, str) else json.dumps(value)).encode()


def produce(topic, records, transaction):
    """`transaction` is null, "commit", "abort" or "open"."""
    global open_transaction
    settings = {"transactional_id": f"{topic}-{transaction}"} if transaction else {}
    producer = KafkaProducer(bootstrap_servers=ADDRESS, linger_ms=5, acks="all", **settings)
    if transaction:
        producer.init_transactions()
        producer.begin_transaction()
    sent = []
    for record in records:
        headers = [(name, to_bytes(value)) for name, value in record.get("headers", {}).items()]
        value, key = to_bytes(record.get("value")), to_bytes(record.get("key"))
        sent.append(producer.send(topic, value, key, headers, record.get("partition", 0), record.get("time")))
    producer.flush()
    for future in sent:
        future.get()
    open_transaction = producer if transaction == "open" else open_transaction
    if transaction in ("commit", "abort"):
        getattr(producer, f"{transaction}_transaction")()
    if transaction != "open":
        producer.close()


@cache
def shared_producer() -> KafkaProducer:
    return KafkaProducer(bootstrap_servers=ADDRESS, acks="all")


def append(topic: str, partition: int, value: object) -> None:
    """Produces one record on a connection that stays open."""
    shared_producer().send(topic, to_bytes(value), partition=partition).get()


def commit_open_transaction():
    open_transaction.commit_transaction()


def consume(topic):
    """Returns the committed records of all partitions."""
    settings = {"isolation_level": "read_committed", "enable_auto_commit": False, "fetch_max_wait_ms": 20}
    with closing(KafkaConsumer(bootstrap_servers=ADDRESS, **settings)) as consumer:
        partitions = [TopicPartition(topic, number) for number in sorted(consumer.partitions_for_topic(topic))]
        consumer.assign(partitions)
        consumer.seek_to_beginning()
        records = []
        while True:
            before = [consumer.position(partition) for partition in partitions]
            for batch in consumer.poll(timeout_ms=200, max_records=100_000).values():
                records += batch
            if before == [consumer.position(partition) for partition in partitions]:
                return [shown(record) for record in records]


def shown(record):
    try:
        value = None if record.value is None else json.loads(record.value)
    except ValueError:
        value = {"hex": record.value.hex()}
    key = record.key and ({"hex": record.key.hex()} if record.key[0] == 0 else record.key.decode())
    headers = {name: text.decode() for name, text in record.headers}
    return {"partition": record.partition, "key": key, "value": value, "headers": headers, "time": record.timestamp}


def committed(group, topic, partitions):
    with closing(KafkaConsumer(bootstrap_servers=ADDRESS, group_id=group, enable_auto_commit=False)) as consumer:
        return [consumer.committed(TopicPartition(topic, number)) for number in range(partitions)]


def commit(group, topic, offset):
    with closing(KafkaConsumer(bootstrap_servers=ADDRESS, group_id=group, enable_auto_commit=False)) as consumer:
        consumer.assign([TopicPartition(topic, 0)])
        consumer.commit({TopicPartition(topic, 0): OffsetAndMetadata(offset, "", -1)})


def java_partition(key, partitions):
    return (murmur2(key.encode()) & 0x7FFFFFFF) % partitions
