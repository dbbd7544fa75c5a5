package store

import (
	"context"
	"errors"
	"testing"
	"time"

	corev1 "k8s.io/api/core/v1"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/manifest"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// fakeLog is a single-node Log that applies transactions immediately.
type fakeLog struct{ store *state.Store }

func (l fakeLog) Store() *state.Store { return l.store }
func (fakeLog) IsLeader() bool        { return true }
func (l fakeLog) Commit(_ context.Context, txn *logv1.Txn) (uint64, error) {
	index := l.store.Index() + 1
	return index, l.store.Apply(index, txn)
}

func newStore() *Store {
	return New(Config{Log: fakeLog{state.New()}, Now: time.Now, UID: func() string { return "u" }})
}

// configure changes the configuration of a store that is not in use.
func (s *Store) configure(change func(*Config)) {
	change(&s.cfg)
	s.connect()
}

var (
	admin  = Writer{Can: Unrestricted}
	webKey = state.Key{Kind: object.KindDeployment, Namespace: DefaultNamespace, Name: "web"}
)

func (s *Store) create(ctx context.Context, by Writer, list []manifest.Manifest) (*Applied, error) {
	return s.Apply(ctx, by, list, ApplyOptions{Create: true})
}

func (s *Store) remove(ctx context.Context, by Writer, key state.Key, opt DeleteOptions) (Result, error) {
	return s.Change(ctx, by, Options{}, Deletion(key, opt))
}

func (s *Store) deleteNamed(ctx context.Context, kind object.Kind, namespace, name string, grace int64) (Result, error) {
	key := state.Key{Kind: kind.Name, Namespace: namespace, Name: name}
	return s.remove(ctx, admin, key, DeleteOptions{Grace: &grace, Propagation: metav1.DeletePropagationBackground})
}

func manifests(t *testing.T, text string) []manifest.Manifest {
	t.Helper()
	list, err := manifest.Parse("t.yaml", []byte(text), DefaultNamespace)
	if err != nil {
		t.Fatal(err)
	}
	return list
}

const settings = "{apiVersion: v1, kind: ConfigMap, metadata: {name: settings, labels: {app: web}}, data: {a: b}}"

func TestErrorReasons(t *testing.T) {
	s := newStore()
	ctx := t.Context()
	by := Writer{Name: "anna", Can: editor(errors.New("not an administrator"))}
	cm, _ := object.Lookup("cm")
	if _, err := s.create(ctx, by, manifests(t, settings)); err != nil {
		t.Fatal(err)
	}
	_, exists := s.create(ctx, by, manifests(t, settings))
	_, missing := s.Get(cm, DefaultNamespace, "setings", "setings")
	_, noNamespace := s.create(ctx, by, manifests(t, "{apiVersion: v1, kind: ConfigMap, metadata: {name: a, namespace: shop}}"))
	for reason, err := range map[Reason]error{AlreadyExists: exists, NotFound: missing, NoNamespace: noNamespace} {
		var got *Error
		if !errors.As(err, &got) || got.Reason != reason || got.Hint == "" {
			t.Errorf("got %v, want reason %s and a hint", err, reason)
		}
	}
}

func TestWatchSendsDeletedObject(t *testing.T) {
	s := newStore()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	cm, _ := object.Lookup("cm")
	if _, err := s.create(ctx, admin, manifests(t, settings)); err != nil {
		t.Fatal(err)
	}
	labeled := func(row *state.Row) *state.Row {
		if object.Labels(row)["app"] != "web" {
			return nil
		}
		return row
	}
	for events, err := range s.Watch(ctx, cm, "", labeled) {
		if err != nil {
			t.Fatal(err)
		}
		if len(events.Put) > 0 {
			if _, err := s.deleteNamed(ctx, cm, DefaultNamespace, "settings", -1); err != nil {
				t.Fatal(err)
			}
			continue
		}
		if len(events.Deleted) == 0 {
			continue
		}
		got, err := object.Decode[corev1.ConfigMap](events.Deleted[0])
		if err != nil || got.Data["a"] != "b" {
			t.Errorf("deleted: got %v, %v; want the object's last state", got, err)
		}
		return
	}
}

func TestWatchDeletesFilteredObject(t *testing.T) {
	s := newStore()
	cm, _ := object.Lookup("cm")
	if _, err := s.create(t.Context(), admin, manifests(t, settings)); err != nil {
		t.Fatal(err)
	}
	visible := true
	view := func(row *state.Row) *state.Row {
		if !visible {
			return nil
		}
		return row
	}
	for events, err := range s.Watch(t.Context(), cm, "", view) {
		if err != nil {
			t.Fatal(err)
		}
		if len(events.Put) > 0 {
			visible = false
			if _, err := s.Apply(t.Context(), admin, manifests(t, "{apiVersion: v1, kind: ConfigMap, metadata: {name: settings}, data: {a: c}}"), ApplyOptions{}); err != nil {
				t.Fatal(err)
			}
		} else if len(events.Deleted) == 1 {
			return
		}
	}
}
