package reader

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	apierrors "k8s.io/apimachinery/pkg/api/errors"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

// list describes a list and returns its continue token. For an error, it returns the status code.
func (f *fixture) list(namespace, query string) (text, token string) {
	f.t.Helper()
	obj, err := f.List(f.t.Context(), f.pods, namespace, f.options(query))
	var status *apierrors.StatusError
	if errors.As(err, &status) {
		return fmt.Sprint("error ", status.ErrStatus.Code), status.ErrStatus.Continue
	}
	if err != nil {
		f.t.Fatal(err)
	}
	list := obj.(*corev1.PodList)
	words := []string{list.ResourceVersion + ":"}
	for _, p := range list.Items {
		words = append(words, p.Name+"@"+p.ResourceVersion)
	}
	if list.RemainingItemCount != nil {
		words = append(words, fmt.Sprint("+", *list.RemainingItemCount))
	}
	return strings.Join(words, " "), list.Continue
}

func TestList(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		other, bound := pod("o", "app", "web"), pod("y", "app", "db")
		other.Namespace = "b"
		bound.Spec.NodeName = "n1"
		f.commit(pod("x", "app", "web"), pod("gone"), pod("h", "hidden", "1"))
		f.commit(other, bound, "gone")
		for _, c := range []struct{ namespace, query, want string }{
			{"", "", "3: x@2 y@3 o@3"},
			{"b", "", "3: o@3"},
			{"", "labelSelector=app=web", "3: x@2 o@3"},
			{"", "labelSelector=app!=web", "3: y@3"},
			{"", "labelSelector=app in (web,db)", "3: x@2 y@3 o@3"},
			{"", "fieldSelector=spec.nodeName=n1", "3: y@3"},
			{"", "fieldSelector=spec.nodeName=", "3: x@2 o@3"},
			{"", "fieldSelector=metadata.name=y", "3: y@3"},
			{"a", "fieldSelector=metadata.namespace=b", "3:"},
			{"", "limit=1", "3: x@2 +2"},
			{"", "resourceVersion=0", "3: x@2 y@3 o@3"},
			{"", "resourceVersion=2", "3: x@2 y@3 o@3"},
			{"", "resourceVersion=2&limit=9", "2: gone@2 x@2"},
			{"", "resourceVersion=2&resourceVersionMatch=Exact", "2: gone@2 x@2"},
			{"", "resourceVersion=2&resourceVersionMatch=NotOlderThan&limit=9", "3: x@2 y@3 o@3"},
			{"", "resourceVersion=9", "error 504"},
			{"", "resourceVersion=x", "error 422"},
			{"", "continue=x", "error 400"},
			{"", "continue=x&resourceVersion=2", "error 400"},
		} {
			if got, _ := f.list(c.namespace, c.query); got != c.want {
				t.Errorf("list of %q with %q = %q, want %q", c.namespace, c.query, got, c.want)
			}
		}
		f.conversions.Store(0)
		f.list("", "labelSelector=app=db")
		if n := f.conversions.Load(); n != 1 {
			t.Errorf("a list by label converted %d rows, want only the selected one", n)
		}
	})
}

func TestPagesShowOneState(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	first := pod("z")
	first.Namespace = "a-b" // sorts before "a/"
	f.commit(first, pod("p"), pod("q"), pod("r"))
	page := func(token, want string) string {
		t.Helper()
		got, next := f.list("", "limit=2&continue="+token)
		if got != want {
			t.Errorf("page = %q, want %q", got, want)
		}
		return next
	}
	token := page("", "2: z@2 p@2 +2")
	f.commit("q", pod("r", "new", "label"), pod("s"))
	if next := page(token, "2: q@2 r@2"); next != "" {
		t.Errorf("the last page has the token %q", next)
	}
	f.commit()
	f.store.Forget(4)
	page(page(token, "error 410"), "4: r@3 s@3")
}

func TestGetWaitsForTheVersion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		time.AfterFunc(time.Second, func() { f.commit(pod("x"), pod("h", "hidden", "1")) })
		if _, err := f.Get(t.Context(), f.pods, "a", "x", "2"); err != nil {
			t.Errorf("Get at a version that arrives after a second: %v", err)
		}
		if _, err := f.Get(t.Context(), f.pods, "a", "h", ""); !apierrors.IsNotFound(err) {
			t.Errorf("Get of a row without a view: %v, want NotFound", err)
		}
	})
}

func TestStoredRowHidesBuiltinRow(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		encoded, err := object.Encode(pod("x"))
		if err != nil {
			t.Fatal(err)
		}
		row := state.RowOf(encoded)
		row.Version = 1
		f.pods.Stored.Sources[0].Builtin = func() []*state.Row { return []*state.Row{row} }
		if _, err := f.Get(t.Context(), f.pods, "a", "x", ""); err != nil {
			t.Errorf("Get of a built-in object: %v", err)
		}
		w := f.watch("")
		f.commit(pod("x"))
		if got, _ := f.list("", ""); got != "2: x@2" {
			t.Errorf("list = %q, want only the stored object", got)
		}
		f.commit("x")
		wantEvents(t, w, "ADDED x@1", "MODIFIED x@2", "MODIFIED x@3")
	})
}

func TestPagesSelectRowsOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		selections := 0
		f.pods.Stored.Sources[0].Builtin = func() []*state.Row {
			selections++
			return nil
		}
		other := pod("s")
		other.Namespace = "b"
		f.commit(pod("p"), pod("q"), pod("r"), other)
		token := ""
		for _, step := range []struct {
			wait                   time.Duration
			namespace, query, want string
			selections             int
		}{
			{0, "", "", "2: p@2 +3", 1},
			{0, "b", "", "2: s@2", 2}, // the token does not carry rows to another query
			{0, "", "&labelSelector=app=web", "2:", 3},
			{0, "", "", "2: q@2 +2", 3},
			{0, "", "", "2: r@2 +1", 3},
			{2 * remainderLifetime, "", "", "2: s@2", 4},
		} {
			time.Sleep(step.wait)
			got, next := f.list(step.namespace, "limit=1&continue="+token+step.query)
			if got != step.want || selections != step.selections {
				t.Errorf("page = %q after %d selections, want %q after %d", got, selections, step.want, step.selections)
			}
			if next != "" {
				token = next
			}
		}
	})
}
