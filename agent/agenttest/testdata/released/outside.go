// Command outside stands in for the servers that a fixture's cluster connects to: an S3 store with
// the bucket "backups", a webhook at /hook, and a DNS provider with the zone example.test at /dns.
// make.sh runs it in a lab node's network namespace.
package main

import (
	"fmt"
	"net/http"
	"os"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/skein-dev/skein/agent/network/dnsprovider/dnsprovidertest"
)

func main() {
	objects := s3mem.New()
	err := objects.CreateBucket("backups")
	if err == nil {
		http.Handle("/", gofakes3.New(objects).Server())
		http.HandleFunc("/hook", func(http.ResponseWriter, *http.Request) {})
		http.Handle("/dns/", http.StripPrefix("/dns", dnsprovidertest.NewCloudflare("example.test", "token")))
		err = http.ListenAndServe("10.213.0.1:9000", nil)
	}
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}
