package sites_test

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/skein-dev/skein/agent/network/sites"
	"github.com/skein-dev/skein/agent/object"
	clusterobject "github.com/skein-dev/skein/agent/object/cluster"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/agent/store"
	"github.com/skein-dev/skein/agent/store/restores"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

func TestFirstNamespaceOwnsHost(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(ing("a/old", "other.test/"))
	c.apply(ing("b/first", "x.test/"))
	c.now = c.now.Add(-time.Hour) // a new leader with a slow clock
	warnings := c.apply(ing("a/old", "other.test/", "x.test/login"))
	if !strings.Contains(warnings, "namespace b claimed the host first") {
		t.Errorf("warnings = %q, want one about the claim of namespace b", warnings)
	}
	c.wantRules("x.test", "b/first:/")
	c.wantRules("other.test", "a/old:/")
	c.wantIssue("a/old", sites.Problem, sites.ReasonHostConflict, "skein router share x.test a")
	c.wantIssue("b/first", sites.Info, sites.ReasonHostConflict, "a/old")

	c.apply(ing("b/second", "x.test/2"))
	c.delete(key("b/first"))
	c.wantRules("x.test", "b/second:/2")
	c.delete(key("b/second"))
	c.wantRules("x.test", "a/old:/login")
}

func TestPreviewYieldsHostsToItsSource(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	record := &clusterobject.ProjectCopy{Source: "a"}
	record.Name = "b"
	record.UID = "preview"
	put, err := object.Put(record, 0)
	if err != nil {
		t.Fatal(err)
	}
	if _, err := c.Commit(t.Context(), &logv1.Txn{Ops: []*logv1.Op{put}}); err != nil {
		t.Fatal(err)
	}

	c.apply(ing("b/preview", "x.test/", "y.test/", "*.w.test/"))
	c.apply(ing("a/source", "x.test/", "shop.w.test/"))
	c.apply(ing("c/other", "y.test/"))
	c.wantRules("x.test", "a/source:/")
	c.wantRules("shop.w.test", "a/source:/")
	c.wantRules("y.test", "b/preview:/")
	c.wantIssue("b/preview", sites.Problem, sites.ReasonHostConflict, "its own host name")
}

func TestClaimsCannotBeForged(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(ing("b/first", "x.test/"))
	c.apply(ing("a/forged", "x.test/", `@skein.dev/claims: '{"created":"2001-01-01T00:00:00Z"}'`))
	c.wantRules("x.test", "b/first:/")
}

func TestSharedHost(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(ing("a/site", "x.test/"))
	c.apply(ing("c/waiting", "x.test/c"))
	if warnings := c.apply(router("{host: x.test, namespaces: [b]}"), ing("b/api", "x.test/api")); warnings != "" {
		t.Errorf("warnings = %q, want none", warnings)
	}
	c.wantRules("x.test", "a/site:/", "b/api:/api")
	c.apply(router(""))
	c.wantRules("x.test", "a/site:/")
	c.apply(router("{host: x.test, namespaces: [b]}"))
	c.delete(key("a/site"))
	c.wantRules("x.test", "b/api:/api")
}

func TestWildcardOwnership(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(ing("c/early", "early.x.test/"))
	c.apply(ing("b/all", "*.x.test/"))
	c.apply(ing("a/late", "late.x.test/", "deep.late.x.test/"), ing("a/all", "*.x.test/"))
	c.apply(ing("b/own", "own.x.test/"))
	c.wantRules("early.x.test", "c/early:/")
	c.wantRules("*.x.test", "b/all:/")
	c.wantRules("deep.late.x.test", "a/late:/")
	if spec := c.site("late.x.test"); spec != nil {
		t.Errorf("an exact host takes requests from an earlier wildcard: %+v", spec)
	}
	c.wantIssue("a/late", sites.Problem, sites.ReasonHostConflict, "claimed *.x.test first")
	c.wantIssue("b/all", sites.Info, sites.ReasonHostConflict, "early.x.test")

	c.apply(router("{host: '*.x.test', namespaces: [a]}"))
	c.wantRules("late.x.test", "a/late:/")
	c.apply(router(""))
	c.delete(key("b/all"))
	c.wantRules("own.x.test", "b/own:/")
}

func TestIngressWithoutHost(t *testing.T) {
	t.Parallel()
	const fallback = "+defaultBackend: {service: {name: web, port: {name: http}}}"
	c := newCluster(t)
	c.apply(ing("b/any", fallback))
	c.apply(ing("a/any", "/"), ing("c/site", "x.test/a", fallback))
	c.wantRules("", "b/any:")
	c.wantRules("x.test", "c/site:/a", "c/site:")
	c.wantIssue("a/any", sites.Problem, sites.ReasonHostConflict, "namespace b")
	c.wantIssue("b/any", sites.Info, sites.ReasonHostConflict, "a/any")
}

// backup returns the Ingresses of a cluster, sorted by key.
func (c *cluster) backup() (out []*manifest.Saved) {
	for _, row := range c.state.List(object.KindIngress, "", "") {
		saved, err := manifest.FromSnapshot(row)
		if err != nil {
			c.t.Fatal(err)
		}
		out = append(out, saved)
	}
	return out
}

// restore restores objects, one per transaction, and returns the warnings.
func (c *cluster) restore(all []*manifest.Saved) (warnings []string) {
	var prerequisites []manifest.Manifest
	for _, saved := range all {
		if restores.IsPrerequisite(saved) {
			prerequisites = append(prerequisites, saved.Manifest)
		}
	}
	for batch := range slices.Chunk(all, 1) {
		results, err := c.api.Restores().Restore(c.t.Context(), store.Writer{Can: store.Unrestricted}.From(store.FromRestore), batch, prerequisites, false)
		if err != nil {
			c.t.Fatal(err)
		}
		warnings = append(warnings, results[0].Warnings...)
	}
	return warnings
}

func TestRestoreKeepsClaims(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(ing("a/one", "y.test/"))
	c.apply(ing("b/z-older", "x.test/", "y.test/"))
	c.apply(ing("a/one", "y.test/", "x.test/"), ing("b/newer", "x.test/"))

	fresh := newCluster(t)
	if warnings := fresh.restore(c.backup()); len(warnings) > 0 {
		t.Errorf("restore warnings = %q, want none", warnings)
	}
	fresh.wantRules("x.test", "b/z-older:/")
	fresh.wantRules("y.test", "a/one:/")
}

func TestRestoreDoesNotTakeLiveHost(t *testing.T) {
	t.Parallel()
	c := newCluster(t)
	c.apply(ing("a/old", "x.test/"))
	backup := c.backup()
	c.delete(key("a/old"))
	c.apply(ing("b/live", "x.test/"))
	if warnings := c.restore(backup); len(warnings) != 1 {
		t.Errorf("restore warnings = %q, want exactly one", warnings)
	}
	c.wantRules("x.test", "b/live:/")
}
