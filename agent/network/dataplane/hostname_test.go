package dataplane

import (
	"testing"
	"testing/synctest"

	"github.com/skein-dev/skein/agent/object"
)

func TestPodHostnameResolvesBeforeReady(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newFixture(t)
		db := web()
		db.Spec.ClusterIP = "None"
		endpoints := slice(testEndpoint{addr: "10.64.0.1", node: "n1"}, testEndpoint{addr: "10.64.1.1", node: "n2", unready: true})
		for i, name := range []string{"db-0", "db-1"} {
			endpoints.Endpoints[i].Hostname = &name
		}
		w.put(db, endpoints)
		entry := func() any {
			e := w.names.Entries()[object.KeyOf(db).String()]
			hosts := map[string]string{}
			for _, h := range e.Hosts {
				hosts[h.Name] = h.Addr.String()
			}
			return []any{e.Addrs, hosts}
		}
		w.expectEqual("ready Service addresses and all Pod hostnames", "[[10.64.0.1] map[db-0:10.64.0.1 db-1:10.64.1.1]]", entry)
	})
}
