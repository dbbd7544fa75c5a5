package dashboard_test

import (
	"net/http"
	"testing"
)

const (
	databasesPage = "resources?ns=&kind=databases.example.test"
	ordersPage    = "resource?ns=default&kind=databases.example.test&name=orders"
)

// withDatabases adds the custom objects default/orders, which is not ready, and secret/ledger.
func withDatabases(f *fixture) *fixture {
	f.T.Helper()
	f.MustApply(`apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: databases.example.test}
spec:
  group: example.test
  scope: Namespaced
  names: {kind: Database, plural: databases}
  versions:
  - name: v1
    served: true
    storage: true
    additionalPrinterColumns:
    - {name: Engine, type: string, jsonPath: .spec.engine}
    - {name: Age, type: date, jsonPath: .metadata.creationTimestamp}
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}}
---
apiVersion: example.test/v1
kind: Database
metadata: {name: orders}
spec: {engine: "` + markup + `"}
status: {conditions: [{type: Ready, status: "False", reason: NoPrimary, message: "` + markup + `"}]}
---
apiVersion: example.test/v1
kind: Database
metadata: {name: ledger, namespace: secret}
spec: {engine: mysql}
`)
	return f
}

func TestCustomResourcePages(t *testing.T) {
	f := populated(t)
	u := f.user("admin", "")
	_, page := u.get("")
	wantNoText(t, page, `href="resources`)

	withDatabases(f)
	for _, tt := range []struct {
		path           string
		status         int
		want, unwanted []string
	}{
		{"", http.StatusOK, []string{`href="resources`, "database default/orders is not Ready"}, nil},
		{"resources?ns=", http.StatusOK, []string{">Database</a>", `data-label="Objects">2<`}, nil},
		{"resources?ns=secret", http.StatusOK, []string{`data-label="Objects">1<`}, nil},
		{databasesPage, http.StatusOK, []string{"<th>ENGINE</th>", ">orders</a>", ">ledger</a>", "&lt;img src=x", "<time", "name=orders"}, nil},
		{databasesPage + "&q=MySQL", http.StatusOK, []string{">ledger</a>"}, []string{"orders"}},
		{databasesPage + "&q=oracle", http.StatusOK, []string{"No objects match the filter."}, nil},
		{ordersPage, http.StatusOK, []string{"not Ready", "NoPrimary", "kind: Database", "&lt;img src=x", "skein edit databases.example.test/orders"}, nil},
		{ordersPage + "2", http.StatusNotFound, []string{"not found"}, nil},
		{"resources?kind=databses", http.StatusBadRequest, []string{"did you mean databases?"}, nil},
	} {
		status, page := u.get(tt.path)
		if status != tt.status {
			t.Errorf("GET %s: status %d, want %d", tt.path, status, tt.status)
		}
		wantText(t, page, tt.want...)
		wantNoText(t, page, append(tt.unwanted, markup)...)
	}
}

func TestCustomResourcePagesFollowPermissions(t *testing.T) {
	u := withDatabases(populated(t)).user("view", "default")
	_, page := u.get(databasesPage)
	wantNoText(t, page, "orders", `href="resources"`)

	u.MustApply(`apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: databases, labels: {rbac.authorization.k8s.io/aggregate-to-view: "true"}}
rules: [{apiGroups: [example.test], resources: [databases], verbs: [get, list, watch]}]
`)
	_, page = u.get(databasesPage)
	wantNoText(t, page, "ledger")
	wantText(t, page, ">orders</a>")
	for _, path := range []string{"resources?ns=secret&kind=database", "resource?ns=secret&kind=database&name=ledger", "resource?ns=secret&kind=database&name=missing"} {
		if status, page := u.get(path); status != http.StatusForbidden {
			t.Errorf("GET %s: status %d, want 403:\n%s", path, status, page)
		}
	}
}
