// An example of a failover test over the control API of `klamm up`, which must be on the PATH.
package failover

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/exec"
	"strconv"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestNoRecordIsLostWhenTheLeaderIsKilled(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	cluster := startCluster(t)
	client, err := kgo.NewClient(kgo.SeedBrokers(cluster.Brokers[0].Address, cluster.Brokers[1].Address),
		kgo.DefaultProduceTopic("orders"), kgo.ConsumeTopics("orders"),
		// By default, franz-go waits up to 5 s before it looks for a new leader.
		kgo.MetadataMinAge(100*time.Millisecond))
	check(t, err)
	defer client.Close()

	for n := range 100 {
		if n == 50 {
			var topic struct{ Partitions []struct{ Leader int } }
			check(t, json.Unmarshal(cluster.call(t, "GET", "topics/orders"), &topic))
			cluster.call(t, "POST", fmt.Sprintf("nodes/%d/kill", topic.Partitions[0].Leader))
		}
		check(t, client.ProduceSync(ctx, kgo.StringRecord(strconv.Itoa(n))).FirstErr())
	}
	for n := 0; n < 100; {
		fetches := client.PollFetches(ctx)
		check(t, fetches.Err())
		for _, record := range fetches.Records() {
			if string(record.Value) != strconv.Itoa(n) {
				t.Fatalf("record %d is %s", n, record.Value)
			}
			n++
		}
	}
}

// cluster is the ready line of `klamm up`.
type cluster struct {
	Brokers []struct{ Address string }
	URL     string `json:"control_url"`
	Token   string `json:"control_token"`
}

func startCluster(t *testing.T) (c cluster) {
	klamm := exec.Command("klamm", "up", "--port=0", "--control=127.0.0.1:0", "--output=json",
		"--failover=kafka", "--stop-on-eof", "--topic=orders:1")
	klamm.Stderr = os.Stderr
	stdin, err := klamm.StdinPipe()
	check(t, err)
	stdout, err := klamm.StdoutPipe()
	check(t, err)
	check(t, klamm.Start())
	t.Cleanup(func() {
		check(t, stdin.Close())
		check(t, klamm.Wait())
	})
	check(t, json.NewDecoder(stdout).Decode(&c))
	return c
}

func (c cluster) call(t *testing.T, method, path string) []byte {
	request, err := http.NewRequest(method, c.URL+"/api/"+path, nil)
	check(t, err)
	request.Header.Set("Authorization", "Bearer "+c.Token)
	response, err := http.DefaultClient.Do(request)
	check(t, err)
	defer response.Body.Close()
	body, err := io.ReadAll(response.Body)
	check(t, err)
	if response.StatusCode != http.StatusOK {
		t.Fatalf("%s %s: %s", method, path, body)
	}
	return body
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}
