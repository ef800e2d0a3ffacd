// Usage: franz-secured BOOTSTRAP MECHANISM VALUE
//
// Produces VALUE with franz-go over TLS, then consumes and prints it. The security suite's
// credentials must be in the working directory. An empty MECHANISM selects mutual TLS.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"klamm/interop/clients/records"
)

var mechanisms = map[string][]sasl.Mechanism{
	"PLAIN":         {plain.Auth{User: "alice", Pass: "s3cret"}.AsMechanism()},
	"SCRAM-SHA-256": {scram.Auth{User: "alice", Pass: "s3cret"}.AsSha256Mechanism()},
	"SCRAM-SHA-512": {scram.Auth{User: "alice", Pass: "s3cret"}.AsSha512Mechanism()},
}

func main() {
	ca, err := os.ReadFile("ca.crt")
	records.Check(err)
	identity, err := tls.LoadX509KeyPair("chain.crt", "client.key")
	records.Check(err)
	config := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{identity}}
	config.RootCAs.AppendCertsFromPEM(ca)
	client, err := kgo.NewClient(
		kgo.SeedBrokers(os.Args[1]), kgo.DialTLSConfig(config), kgo.SASL(mechanisms[os.Args[2]]...))
	records.Check(err)
	defer client.Close()

	ctx, cancel := context.WithTimeout(context.Background(), records.Seconds*time.Second)
	defer cancel()
	sent, err := client.ProduceSync(ctx, &kgo.Record{Topic: "t", Value: []byte(os.Args[3])}).First()
	records.Check(err)
	client.AddConsumePartitions(map[string]map[int32]kgo.Offset{"t": {0: kgo.NewOffset().At(sent.Offset)}})
	fetches := client.PollFetches(ctx)
	records.Check(fetches.Err())
	fmt.Print(string(fetches.Records()[0].Value))
}
