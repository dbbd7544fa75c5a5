//go:build lab && clients

package labtest

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// Patroni elects a PostgreSQL primary with a lock in the Kubernetes API. When the primary's node
// loses power, the replica takes over the lock and the Service.
func TestClientsPatroni(t *testing.T) {
	k := startKubeLab(t)
	k.skein("image", "import", filepath.Join(cmpOr(os.Getenv("SKEIN_IMAGES"), "../../../.cache/images"), "patroni.tar"))
	// With Endpoints, Patroni writes the primary's address to the lock. With ConfigMaps, the
	// Service selects a label that Patroni sets on the primary's Pod.
	k.subtest("endpoints", func(k *kubeLab) { testPatroni(k, true, "endpoints/db", "{}") })
	k.subtest("configmaps", func(k *kubeLab) { testPatroni(k, false, "configmap/db-leader", "{app: db, role: master}") })
}

func testPatroni(k *kubeLab, useEndpoints bool, lock, selector string) {
	apply := k.client("kubectl", "apply", "-f", "-")
	apply.Stdin = strings.NewReader(strings.NewReplacer("$USE_ENDPOINTS", fmt.Sprint(useEndpoints), "$SELECTOR", selector).Replace(k.readFile(clientData + "/patroni.yaml")))
	k.succeed(apply)
	defer func() {
		if k.Failed() {
			k.Log(k.do(k.client("kubectl", "logs", "-l", "app=db", "--prefix", "--tail=40", "--ignore-errors")).out)
		}
	}()
	k.kubectl("rollout", "status", "statefulset/db")

	holder := []string{"get", lock, "-o", "jsonpath={.metadata.annotations.leader}"}
	primary := k.kubectl(holder...)
	replica, ok := map[string]string{"db-0": "db-1", "db-1": "db-0"}[primary]
	if !ok {
		k.Fatalf("the lock is held by %q, want db-0 or db-1", primary)
	}
	psql := func(host, query string) []string {
		return []string{"exec", replica, "--", "psql", "-Atq", "-d", "connect_timeout=2 host=" + host, "-c", query}
	}
	k.awaitOutput("f", psql("db", "select pg_is_in_recovery()")...)
	k.kubectl(psql("db", "create table notes as select 'before' as note")...)
	k.awaitOutput("before", psql("localhost", "select note from notes where pg_is_in_recovery()")...)

	node := k.kubectl("get", "pod", primary, "-o", "jsonpath={.spec.nodeName}")
	k.lab.lab("kill", node)
	defer k.lab.lab("heal")
	k.awaitOutput(replica, holder...)
	k.awaitOutput("f", psql("db", "select pg_is_in_recovery()")...)
	k.kubectl(psql("db", "insert into notes values ('after')")...)
	k.awaitOutput("after\nbefore", psql("localhost", "select note from notes order by note")...)

	// The former primary returns as a replica.
	k.lab.lab("heal")
	k.awaitOutput("1", psql("db", "select count(*) from pg_stat_replication where state = 'streaming'")...)
	k.kubectl("delete", "statefulset/db", "--cascade=foreground")
}
