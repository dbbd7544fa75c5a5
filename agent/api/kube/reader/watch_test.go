package reader

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
)

func wantEvents(t *testing.T, w watch.Interface, want ...string) {
	t.Helper()
	if diff := cmp.Diff(want, pending(w)); diff != "" {
		t.Errorf("events (-want +got):\n%s", diff)
	}
}

func TestWatchStart(t *testing.T) {
	t.Parallel()
	for query, want := range map[string][]string{
		"":                              {"ADDED x@2", "ADDED y@3", "DELETED x@4"},
		"resourceVersion=0":             {"ADDED x@2", "ADDED y@3", "DELETED x@4"},
		"resourceVersion=2":             {"ADDED y@3", "DELETED x@4"},
		"resourceVersion=3":             {"DELETED x@4"},
		"sendInitialEvents=false":       {"DELETED x@4"},
		"fieldSelector=metadata.name=y": {"ADDED y@3"},
		"sendInitialEvents=true&allowWatchBookmarks=true&resourceVersion=2": {"ADDED x@2", "ADDED y@3", "BOOKMARK end@3", "DELETED x@4"},
	} {
		t.Run(query, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				f := newFixture(t)
				f.commit(pod("x"))
				f.commit(pod("y"))
				w := f.watch(query)
				f.commit("x")
				wantEvents(t, w, want...)
				w.Stop()
				wantEvents(t, w, "closed")
			})
		})
	}
}

func TestEventsFollowTheSelector(t *testing.T) {
	t.Parallel()
	for _, query := range []string{"labelSelector=app=web", "labelSelector=app notin (db)"} { // with and without an index
		synctest.Test(t, func(t *testing.T) {
			f := newFixture(t)
			w := f.watch(query)
			successor := pod("x", "app", "web")
			successor.UID = "other"
			f.commit(pod("x", "app", "db"))
			f.commit(pod("x", "app", "web"))
			f.commit(pod("x", "app", "web", "more", "1"))
			f.commit(pod("x", "app", "db"))
			f.commit(pod("x", "app", "web"))
			f.commit("x", successor)
			f.commit(pod("x", "app", "web", "hidden", "1"))
			wantEvents(t, w, "ADDED x@3", "MODIFIED x@4", "DELETED x@5", "ADDED x@6", "DELETED x@7", "ADDED x@7", "DELETED x@8")
		})
	}
}

func TestRowThatLeavesTheIndexIsDeleted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.pods.Stored.Sources[0].Index = func(labels.Selector, fields.Selector) string { return object.LabelIndex("indexed", "1") }
		w := f.watch("")
		f.commit(pod("x", "indexed", "1"))
		f.commit(pod("x"))
		wantEvents(t, w, "ADDED x@2", "DELETED x@3")
	})
}

func TestWatchResumesWithinAnEntry(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.commit(pod("old"))
		f.commit(pod("x"), pod("y"), "old")
		f.commit(pod("z"))
		// The client was disconnected after it received x.
		wantEvents(t, f.watch("resourceVersion=3"), "ADDED y@3", "DELETED old@3", "ADDED z@4")
	})
}

func TestWatchFromCompactedVersion(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		f.commit(pod("x"), pod("y"))
		f.commit(pod("z"))
		f.store.Forget(3)
		wantEvents(t, f.watch("resourceVersion=2"), "ERROR 410 Expired", "closed")

		running := f.watch("resourceVersion=3")
		var snapshot bytes.Buffer
		if err := f.store.WriteSnapshot(&snapshot); err != nil {
			t.Fatal(err)
		}
		if err := f.store.Restore(&snapshot); err != nil {
			t.Fatal(err)
		}
		wantEvents(t, running, "ERROR 410 Expired", "closed")
		afterList := f.watch("resourceVersion=3")
		f.commit("z")
		wantEvents(t, afterList, "DELETED z@4")
	})
}

func TestBookmarks(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		ctx, cancel := context.WithTimeout(t.Context(), 90*time.Second)
		defer cancel()
		w, err := f.Watch(ctx, f.pods, "quiet", f.options("resourceVersion=1&allowWatchBookmarks=true"))
		if err != nil {
			t.Fatal(err)
		}
		plain := f.watch("resourceVersion=1&labelSelector=quiet")
		f.commit(pod("x"))
		wantEvents(t, w)
		time.Sleep(time.Minute)
		wantEvents(t, w, "BOOKMARK @2")
		f.commit(pod("y"))
		f.store.Forget(3)
		wantEvents(t, w, "BOOKMARK @3")
		f.commit(pod("z"))
		time.Sleep(time.Minute)
		wantEvents(t, w, "BOOKMARK @4", "closed")
		wantEvents(t, plain)
	})
}

func TestClientThatNeverReads(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t, state.RingBytes(64<<10))
		slow, stalled := f.watch(""), f.watch("")
		for range 500 {
			f.commit(pod("x"))
			synctest.Wait()
		}
		events := pending(slow)
		if n := len(events); n > 2*eventBuffer || !slices.Equal(events[n-2:], []string{"ERROR 410 Expired", "closed"}) {
			t.Errorf("a client that fell behind the history got %q, want a few events and then 410", events)
		}
		time.Sleep(stallTimeout)
		if events := pending(stalled); len(events) != eventBuffer+1 || events[eventBuffer] != "closed" {
			t.Errorf("a stalled client got %q, want the buffered events and then the end", events)
		}
	})
}

// pipeListener accepts the connections that are sent to it.
type pipeListener chan net.Conn

func (l pipeListener) Accept() (net.Conn, error) {
	if conn, ok := <-l; ok {
		return conn, nil
	}
	return nil, net.ErrClosed
}
func (l pipeListener) Close() error { close(l); return nil }
func (pipeListener) Addr() net.Addr { return &net.UnixAddr{} }

func TestBlockedWriteIsCutOff(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		start := time.Now()
		result := make(chan error)
		server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			_, err := CutOffStalled(w).Write(make([]byte, 1<<20))
			result <- err
		})}
		listener := make(pipeListener)
		go func() { _ = server.Serve(listener) }()
		defer func() { _ = server.Close() }()
		client, conn := net.Pipe()
		defer func() { _ = client.Close() }()
		listener <- conn
		if _, err := io.WriteString(client, "GET / HTTP/1.1\r\nHost: test\r\n\r\n"); err != nil {
			t.Fatal(err)
		}
		if err := <-result; err == nil || time.Since(start) != stallTimeout {
			t.Errorf("the write returned %v after %v, want an error after %v", err, time.Since(start), stallTimeout)
		}
	})
}

func TestWatchersShareConversionAndEncoding(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFixture(t)
		var watches []watch.Interface
		for range 10 {
			watches = append(watches, f.watch(""))
		}
		f.commit(pod("x"))
		encodings := 0
		for _, w := range watches {
			var got bytes.Buffer
			err := (<-w.ResultChan()).Object.(runtime.CacheableObject).CacheEncode("name", func(obj runtime.Object, w io.Writer) error {
				encodings++
				_, err := io.WriteString(w, obj.(*corev1.Pod).Name)
				return err
			}, &got)
			if err != nil || got.String() != "x" {
				t.Errorf("encoded %q, %v; want x", got.String(), err)
			}
		}
		if conversions := f.conversions.Load(); conversions != 1 || encodings != 1 {
			t.Errorf("%d conversions and %d encodings, want one of each", conversions, encodings)
		}
		time.Sleep(cacheLifetime)
		synctest.Wait()
		if n := len(f.recent.entries); n != 0 {
			t.Errorf("the cache still has %d entries", n)
		}
	})
}

// paddingSealer seals a value by adding as many bytes as real encryption does.
type paddingSealer struct{ object.Sealer }

func (paddingSealer) Seal(b []byte, _ string) ([]byte, error) {
	return append(make([]byte, 29), b...), nil
}
func (paddingSealer) Unseal(b []byte, _ string) ([]byte, error) { return b[29:], nil }

func TestSecretsAreDecryptedButNotCached(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.cfg.Sealer = paddingSealer{}
	secrets := &resource.Resource{Stored: &resource.Stored{Sources: []resource.Source{{
		Kind: object.KindSecret, Out: func(row *state.Row) (runtime.Object, error) { return object.Decode[corev1.Secret](row) },
	}}}}
	w, err := f.Watch(t.Context(), secrets, "a", f.options(""))
	if err != nil {
		t.Fatal(err)
	}
	sealed, err := object.SealSecret(&corev1.Secret{ObjectMeta: pod("s").ObjectMeta, Data: map[string][]byte{"k": []byte("v")}}, nil, f.cfg.Sealer)
	if err != nil {
		t.Fatal(err)
	}
	f.commit(sealed)
	got := (<-w.ResultChan()).Object.(runtime.CacheableObject).GetObject().(*corev1.Secret)
	if string(got.Data["k"]) != "v" || len(f.recent.entries) != 0 {
		t.Errorf("value %q and %d cached changes, want v and none", got.Data["k"], len(f.recent.entries))
	}
}

// BenchmarkWatchFanOut measures one change to one of 5,000 Pods, until 100 watchers have encoded
// its event.
func BenchmarkWatchFanOut(b *testing.B) {
	f := newFixture(b)
	for i := range 5000 {
		f.commit(pod(fmt.Sprint(i), "app", "web"))
	}
	encode := func(obj runtime.Object, w io.Writer) error { return json.NewEncoder(w).Encode(obj) }
	var received sync.WaitGroup
	for range 100 {
		w := f.watch("sendInitialEvents=false")
		go func() {
			for event := range w.ResultChan() {
				if err := event.Object.(runtime.CacheableObject).CacheEncode("json", encode, io.Discard); err != nil {
					b.Error(err)
				}
				received.Done()
			}
		}()
	}
	for i := 0; b.Loop(); i++ {
		received.Add(100)
		f.commit(pod(fmt.Sprint(i%5000), "app", "web", "change", fmt.Sprint(i)))
		received.Wait()
	}
}
