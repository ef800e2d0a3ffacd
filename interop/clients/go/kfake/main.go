// Usage: kfake
//
// Runs three brokers of franz-go's in-memory fake, the peer of the fixture benchmark. Prints their
// addresses, and exits when standard input is closed.
package main

import (
	"fmt"
	"io"
	"log"
	"os"
	"strings"

	"github.com/twmb/franz-go/pkg/kfake"
)

func main() {
	cluster, err := kfake.NewCluster(kfake.NumBrokers(3))
	if err != nil {
		log.Fatal(err)
	}
	defer cluster.Close()
	fmt.Println(strings.Join(cluster.ListenAddrs(), ","))
	// A read error ends the input too.
	_, _ = io.Copy(io.Discard, os.Stdin)
}
