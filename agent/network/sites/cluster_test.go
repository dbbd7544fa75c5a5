package sites_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/auth/identity"
	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/ingress"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A cluster is a store with admission, and the namespaces a, b and c, each with a Service "web".
type cluster struct {
	t     testing.TB
	state *state.Store
	api   *store.Store
	now   time.Time
}

func newCluster(t testing.TB) *cluster {
	c := &cluster{t: t, state: state.New(), now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC)}
	c.api = store.New(store.Config{Log: c, Sealer: sealer{}, Now: func() time.Time { return c.now }, UID: func() string { return "u" }})
	for _, ns := range []string{"a", "b", "c"} {
		c.apply("{apiVersion: v1, kind: Namespace, metadata: {name: "+ns+"}}", service(ns, "web", "{name: http, port: 80}"))
	}
	return c
}

func (c *cluster) Store() *state.Store { return c.state }
func (*cluster) IsLeader() bool        { return true }
func (c *cluster) Commit(_ context.Context, txn *logv1.Txn) (uint64, error) {
	index := c.state.Index() + 1
	return index, c.state.Apply(index, txn)
}

type sealer struct{}

var sealingKey = make([]byte, identity.SealingKeySize)

func (sealer) Seal(secret []byte, purpose string) ([]byte, error) {
	return identity.Seal(sealingKey, secret, purpose, strings.NewReader(strings.Repeat("n", 64)))
}

func (sealer) Unseal(sealed []byte, purpose string) ([]byte, error) {
	return identity.Unseal(sealingKey, sealed, purpose)
}

func (sealer) Mark(secret []byte, purpose string) ([]byte, error) {
	return identity.Mark(sealingKey, secret, purpose)
}

func (c *cluster) try(texts ...string) (warnings string, err error) {
	list, err := manifest.Parse("t.yaml", []byte(strings.Join(texts, "\n---\n")), "")
	if err != nil {
		return "", err
	}
	done, err := c.api.Apply(c.t.Context(), store.Writer{Can: store.Unrestricted}, list, store.ApplyOptions{})
	if err != nil {
		return "", err
	}
	c.now = c.now.Add(time.Millisecond)
	for _, r := range done.Results {
		for _, w := range r.Warnings {
			warnings += w + "\n"
		}
	}
	return warnings, nil
}

// apply applies manifests and returns the warnings, one per line.
func (c *cluster) apply(texts ...string) string {
	c.t.Helper()
	warnings, err := c.try(texts...)
	if err != nil {
		c.t.Fatal(err)
	}
	return warnings
}

func (c *cluster) delete(key state.Key) {
	c.t.Helper()
	if _, err := c.Commit(c.t.Context(), &logv1.Txn{Ops: []*logv1.Op{object.Delete(key, object.AnyVersion)}}); err != nil {
		c.t.Fatal(err)
	}
}

func (c *cluster) resolver() *sites.Resolver { return sites.New(c.state, sealer{}, c.now) }

func (c *cluster) site(host string) *ingress.SiteSpec {
	spec, _ := c.resolver().Site(host)
	return spec
}

// wantRules checks the rules of a host. Each is written as "namespace/ingress:path", followed by
// "!" if the rule is unusable.
func (c *cluster) wantRules(host string, want ...string) {
	c.t.Helper()
	var got []string
	if spec := c.site(host); spec != nil {
		for _, r := range spec.Rules {
			text := r.Namespace + "/" + r.Ingress + ":" + r.Path
			if r.Problem != "" {
				text += "!"
			}
			got = append(got, text)
		}
	}
	if !slices.Equal(got, want) {
		c.t.Errorf("rules for %q: got %q, want %q", host, got, want)
	}
}

// wantIssue checks that an Ingress has an issue with the given level and reason whose message
// contains text.
func (c *cluster) wantIssue(name string, level sites.Level, reason, text string) {
	c.t.Helper()
	issues := c.resolver().Check(key(name)).Issues
	if !slices.ContainsFunc(issues, func(i sites.Issue) bool {
		return i.Level == level && i.Reason == reason && strings.Contains(i.Message, text)
	}) {
		c.t.Errorf("issues of %s: got %v, want %s with %q", name, issues, reason, text)
	}
}

func key(name string) state.Key {
	ns, name, _ := strings.Cut(name, "/")
	return state.Key{Kind: object.KindIngress, Namespace: ns, Name: name}
}

func service(ns, name, port string) string {
	return fmt.Sprintf("{apiVersion: v1, kind: Service, metadata: {name: %s, namespace: %s}, spec: {ports: [%s]}}", name, ns, port)
}

func router(shared string) string {
	return "{apiVersion: skein.dev/v1, kind: Router, metadata: {name: default}, spec: {sharedHosts: [" + shared + "]}}"
}

// ing returns an Ingress named "namespace/name". Each part is a rule ("host/path", with an optional
// " service:port"), an annotation ("@key: value") or a field of the spec ("+key: value").
func ing(name string, parts ...string) string {
	var rules, annotations []string
	spec := ""
	for _, part := range parts {
		switch part[0] {
		case '@':
			if name, _, _ := strings.Cut(part, ":"); !strings.Contains(name, "/") {
				part = "@" + ingress.NginxPrefix + part[1:]
			}
			annotations = append(annotations, part[1:])
		case '+':
			spec += part[1:] + ", "
		default:
			rule, backend, found := strings.Cut(part, " ")
			if !found {
				backend = "web:80"
			}
			host, path, _ := strings.Cut(rule, "/")
			service, port, _ := strings.Cut(backend, ":")
			rules = append(rules, fmt.Sprintf(
				"{host: %q, http: {paths: [{path: %q, pathType: Prefix, backend: {service: {name: %s, port: {number: %s}}}}]}}", host, "/"+path, service, port))
		}
	}
	return fmt.Sprintf("{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {namespace: %s, name: %s, annotations: {%s}}, spec: {%srules: [%s]}}",
		key(name).Namespace, key(name).Name, strings.Join(annotations, ", "), spec, strings.Join(rules, ", "))
}
