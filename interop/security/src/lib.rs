//! Client security against Apache Kafka. The suite is in `tests/`.
