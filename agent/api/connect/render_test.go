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

func TestChangeIsRenderedOnce(t *testing.T) {
	t.Parallel()
	r := objects.NewRenderer()
	var renders, active, peak atomic.Int32
	var watchers sync.WaitGroup
	for version := range uint64(3) {
		for range 20 {
			watchers.Go(func() {
				got, err := objects.Once(t.Context(), r, objects.RenderKey{Key: state.Key{Name: "big"}, Version: version}, func() (string, error) {
					renders.Add(1)
					if now := active.Add(1); now > peak.Load() {
						peak.Store(now)
					}
					defer active.Add(-1)
					return fmt.Sprint("version ", version), nil
				})
				if err != nil || got != fmt.Sprint("version ", version) {
					t.Errorf("Once() = %q, %v; want the rendering of the requested version", got, err)
				}
			})
		}
	}
	watchers.Wait()
	if renders.Load() != 3 || int(peak.Load()) > cap(r.Slots) {
		t.Errorf("3 changes were rendered %d times, %d at once; want 3 times and at most %d at once", renders.Load(), peak.Load(), cap(r.Slots))
	}
	ctx, cancel := context.WithCancel(t.Context())
	for range cap(r.Slots) {
		r.Slots <- struct{}{}
	}
	cancel()
	if err := r.Do(ctx, func() error { return nil }); err == nil {
		t.Error("Do() with a canceled context and no free slot succeeded, want an error")
	}
}

// Extra columns requested by one watcher must not appear in another's table.
func TestWatchersGetTheirOwnFormat(t *testing.T) {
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
				t.Errorf("the document has only %d bytes", len(msg.GetDocument()))
			case i%3 < 2 && (len(rows) != 1 || len(rows[0].GetCells()) != len(msg.GetTable().GetColumns()) || strings.Contains(strings.Join(rows[0].GetCells(), " "), "app=web") != (i%3 == 1)):
				t.Errorf("ShowLabels = %t: got table %v, want one row with labels only on request", i%3 == 1, msg.GetTable())
			}
		})
	}
	watchers.Wait()
}
