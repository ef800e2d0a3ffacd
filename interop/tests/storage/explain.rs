//! Compares `klamm explain` with Apache Kafka's tool on partition directories.

pub(crate) mod compare;
mod dump;
mod klamm;
pub(crate) mod whole;
