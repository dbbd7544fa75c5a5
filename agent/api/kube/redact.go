package kube

import (
	"context"

	"k8s.io/apimachinery/pkg/api/meta"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/skein-dev/skein/agent/api/backend"
)

// redactor returns the caller's backend.Redactor, or nil if the resource needs none.
func (g *registry) redactor(ctx context.Context) func(string) string {
	if !backend.MayNameOthers(g.res.Stored.Sources[0].Kind) {
		return nil
	}
	return g.server.cfg.Backend.Redactor(ctx)
}

// redact hides other namespaces in the messages of an object or list, which it modifies.
func (g *registry) redact(ctx context.Context, obj runtime.Object) error {
	redact := g.redactor(ctx)
	if redact == nil {
		return nil
	}
	if !meta.IsListType(obj) {
		backend.RedactObject(obj, redact)
		return nil
	}
	return meta.EachListItem(obj, func(item runtime.Object) error {
		backend.RedactObject(item, redact)
		return nil
	})
}

// A redactedWatch hides other namespaces in the objects of a watch. Unlike watch.Filter, it does not
// leak a goroutine if the client stops reading.
type redactedWatch struct {
	source watch.Interface
	events chan watch.Event
	cancel context.CancelFunc
}

func redactWatch(ctx context.Context, source watch.Interface, redact func(string) string) watch.Interface {
	ctx, cancel := context.WithCancel(ctx)
	w := &redactedWatch{source: source, events: make(chan watch.Event), cancel: cancel}
	go func() {
		defer close(w.events)
		for event := range source.ResultChan() {
			obj := event.Object
			if shared, ok := obj.(runtime.CacheableObject); ok {
				obj = shared.GetObject()
			}
			if backend.RedactObject(obj, redact) {
				event.Object = obj
			}
			select {
			case w.events <- event:
			case <-ctx.Done():
				return
			}
		}
	}()
	return w
}

func (w *redactedWatch) ResultChan() <-chan watch.Event { return w.events }

func (w *redactedWatch) Stop() {
	w.cancel()
	w.source.Stop()
}
