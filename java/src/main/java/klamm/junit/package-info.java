/** A replicated Kafka cluster for tests. Start with {@link klamm.junit.KlammCluster}. */
package klamm.junit;
