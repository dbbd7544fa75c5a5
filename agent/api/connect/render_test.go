package connect_test

import (
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/skein-dev/skein/agent/api/apitest"
	objects "github.com/skein-dev/skein/agent/api/connect"
	"github.com/skein-dev/skein/consensus/state"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestAChangeIsDrawnOnceForAllWhoWatchIt(t *testing.T) {
	t.Parallel()
	r := objects.NewRenderer()
	var drawn, at, most atomic.Int32
	var watchers sync.WaitGroup
	for version := range uint64(3) {
		for range 20 {
			watchers.Go(func() {
				got, err := objects.Once(t.Context(), r, objects.Rendering{Key: state.Key{Name: "big"}, Version: version}, func() (string, error) {
					drawn.Add(1)
					if now := at.Add(1); now > most.Load() {
						most.Store(now)
					}
					defer at.Add(-1)
					return fmt.Sprint("version ", version), nil
				})
				if err != nil || got != fmt.Sprint("version ", version) {
					t.Errorf("got %q, %v", got, err)
				}
			})
		}
	}
	watchers.Wait()
	if drawn.Load() != 3 || int(most.Load()) > cap(r.Slots) {
		t.Errorf("three changes were drawn %d times, %d at once where %d may be", drawn.Load(), most.Load(), cap(r.Slots))
	}
	full, cancel := context.WithCancel(t.Context())
	for range cap(r.Slots) {
		r.Slots <- struct{}{}
	}
	cancel()
	if err := r.Draw(full, func() error { return nil }); err == nil {
		t.Error("who has gone is drawn for")
	}
}

// What one watcher wants beside the table is not in another's.
func TestEachWatcherSeesWhatItAskedFor(t *testing.T) {
	w := apitest.New(t)
	w.MustApply("{apiVersion: v1, kind: ConfigMap, metadata: {name: big, labels: {app: web}}, data: {a: " + strings.Repeat("x", 100_000) + "}}")
	var watchers sync.WaitGroup
	for i := range 12 {
		watchers.Go(func() {
			req := &skeinv1.GetRequest{Kind: "cm", ShowLabels: i%3 == 1}
			if i%3 == 2 {
				req.Format = skeinv1.Format_FORMAT_JSON
			}
			stream, err := w.Root.Watch(t.Context(), req)
			if err != nil {
				t.Error(err)
				return
			}
			defer func() { _ = stream.Close() }()
			msg, err := stream.Receive()
			switch rows := msg.GetTable().GetRows(); {
			case err != nil:
				t.Error(err)
			case i%3 == 2 && len(msg.GetDocument()) < 100_000:
				t.Errorf("a document of %d bytes", len(msg.GetDocument()))
			case i%3 < 2 && (len(rows) != 1 || len(rows[0].GetCells()) != len(msg.GetTable().GetColumns()) || strings.Contains(strings.Join(rows[0].GetCells(), " "), "app=web") != (i%3 == 1)):
				t.Errorf("labels %t: %v", i%3 == 1, msg.GetTable())
			}
		})
	}
	watchers.Wait()
}
