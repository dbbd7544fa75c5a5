package reader

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	apierrors "k8s.io/apimachinery/pkg/api/errors"
	"k8s.io/apimachinery/pkg/api/meta"
	metainternalversion "k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/consensus/state"
)

const (
	bookmarkInterval = time.Minute
	// finalBookmarkLead is how long before its deadline a watch gets a last bookmark.
	finalBookmarkLead = 2 * time.Second
	// eventBuffer lets the handler write several events before it flushes.
	eventBuffer = 8
)

// errStopped ends a watch without an error event.
var errStopped = errors.New("watch stopped")

// Watch streams the changes to the objects that opts select, until ctx is done or the watch is
// stopped. It never skips a change: if the history no longer has one, the watch ends with an error
// event of code 410. The objects of change events may be runtime.CacheableObjects.
func (r *Reader) Watch(ctx context.Context, res *resource.Resource, namespace string, opts *metainternalversion.ListOptions) (watch.Interface, error) {
	version, err := r.await(ctx, res, opts.ResourceVersion)
	if err != nil {
		return nil, err
	}
	w := &watcher{
		reader: r, query: newQuery(res, namespace, opts), bookmarks: opts.AllowWatchBookmarks,
		events: make(chan watch.Event, eventBuffer), index: version, initial: version == 0,
	}
	if opts.SendInitialEvents != nil {
		w.initial = *opts.SendInitialEvents
		w.markInitialEnd = w.initial && w.bookmarks
	}
	if version == 0 || w.initial {
		w.index = r.cfg.Store.Index()
	} else {
		w.resumed = version
	}
	ctx, w.stop = context.WithCancel(ctx)
	cursor, err := w.open()
	go func() {
		defer close(w.events)
		defer w.stop()
		if err == nil {
			err = w.run(ctx, cursor)
			cursor.Close()
		}
		w.fail(ctx, err)
	}()
	return w, nil
}

// A watcher is one watch. It reads the store's history at its client's pace and has no queue of its
// own, so a slow client costs no memory.
type watcher struct {
	reader *Reader
	query  *query
	events chan watch.Event
	stop   context.CancelFunc

	bookmarks      bool
	initial        bool // start with an event for each existing object
	markInitialEnd bool
	index          uint64 // all changes up to this index have been sent
	resumed        uint64 // the index of the repeated entry, until its first event has been dropped
	opened         uint64 // the store's index when the watch of a custom resource started
}

// ResultChan implements watch.Interface.
func (w *watcher) ResultChan() <-chan watch.Event { return w.events }

// Stop implements watch.Interface.
func (w *watcher) Stop() { w.stop() }

// open positions a cursor at the first entry to send.
//
// All objects of one log entry have the same version. A client that resumes from that version may
// have been disconnected after the entry's first event, so it gets the other events again.
func (w *watcher) open() (*state.Cursor, error) {
	store := w.reader.cfg.Store
	selectors := w.query.selectors
	if custom := w.query.res.Custom; custom != nil {
		// Every change of the definition is either found here or has an index above opened.
		w.opened = store.Index()
		if row, ok := store.Get(custom.Definition); ok && row.Version != custom.RowVersion || !ok && custom.RowVersion != 0 {
			return nil, errStopped
		}
		selectors = append(slices.Clip(selectors), state.Selector{Kind: custom.Definition.Kind})
	}
	if w.resumed != 0 {
		cursor, err := store.Changes(w.resumed, selectors...)
		// After a restore from a snapshot, the latest entry is not in the history. Refusing its
		// version would make clients list in a loop, because a new list has the same version.
		if err == nil || store.Index() != w.resumed {
			return cursor, err
		}
	}
	return store.Changes(w.index+1, selectors...)
}

func (w *watcher) run(ctx context.Context, cursor *state.Cursor) error {
	if w.initial {
		if err := w.sendInitial(ctx); err != nil {
			return err
		}
	}
	var periodic, final <-chan time.Time
	if w.bookmarks {
		ticker := time.NewTicker(bookmarkInterval)
		defer ticker.Stop()
		periodic = ticker.C
		if deadline, ok := ctx.Deadline(); ok && time.Until(deadline) > finalBookmarkLead {
			final = time.After(time.Until(deadline) - finalBookmarkLead)
		}
	}
	for {
		due := true
		select {
		case <-ctx.Done():
			return errStopped
		case <-cursor.C():
			due = false
		case <-periodic:
		case <-final:
		}
		step, err := cursor.Next()
		if err != nil {
			return err
		}
		if err := w.sendChanges(ctx, step.Changes); err != nil {
			return err
		}
		w.index = max(w.index, step.Index)
		if w.bookmarks && (due || step.Lapped) {
			if err := w.sendBookmark(ctx, nil); err != nil {
				return err
			}
		}
	}
}

func (w *watcher) sendInitial(ctx context.Context) error {
	rows, err := w.query.rowsAt(w.reader.cfg.Store, w.index, "")
	if err != nil {
		return err
	}
	for batch := range slices.Chunk(rows, batchSize(w.query.res)) {
		objs, err := w.reader.views(ctx, w.query.res, batch...)
		if err != nil {
			return err
		}
		clear(batch) // the rows may be replaced long before a slow client has read the rest
		for _, obj := range objs {
			if !w.query.matches(obj) {
				continue
			}
			if err := w.send(ctx, watch.Event{Type: watch.Added, Object: obj}); err != nil {
				return err
			}
		}
	}
	if !w.markInitialEnd {
		return nil
	}
	return w.sendBookmark(ctx, map[string]string{metav1.InitialEventsAnnotationKey: "true"})
}

// sendChanges sends the events for changes. If a custom resource's definition has changed, it ends
// the watch after that log entry, so the client sees the deletions that precede the definition's
// and resumes with the new definition.
func (w *watcher) sendChanges(ctx context.Context, changes []state.Change) error {
	var last uint64
	for _, change := range changes {
		if last != 0 && change.Index > last {
			break
		}
		if key, custom := keyOf(change), w.query.res.Custom; custom == nil || key.Kind != custom.Definition.Kind {
			if err := w.sendChange(ctx, change); err != nil {
				return err
			}
		} else if key == custom.Definition && change.Index > w.opened {
			last = change.Index
		}
	}
	if last != 0 {
		return errStopped
	}
	return nil
}

// sendChange sends the events for a change. An object that starts or stops matching the query is
// added or deleted.
func (w *watcher) sendChange(ctx context.Context, change state.Change) error {
	if !w.query.matchesKey(keyOf(change)) {
		return nil
	}
	views, err := w.reader.viewsOf(ctx, w.query.res, change)
	if err != nil {
		return err
	}
	emit := func(kind watch.EventType, obj *cachedObject) error {
		if change.Index == w.resumed {
			w.resumed = 0
			return nil
		}
		return w.send(ctx, watch.Event{Type: kind, Object: obj})
	}
	before := views.before != nil && w.query.indexes(change.Old) && w.query.matches(views.before.object)
	after := views.after != nil && w.query.indexes(change.New) && w.query.matches(views.after.object)
	if before && after && !views.replaced {
		return emit(watch.Modified, views.after)
	}
	if before {
		if err := emit(watch.Deleted, views.before); err != nil {
			return err
		}
	}
	if after {
		return emit(watch.Added, views.after)
	}
	return nil
}

func keyOf(change state.Change) state.Key {
	if change.New != nil {
		return change.New.Key
	}
	return change.Old.Key
}

func (w *watcher) sendBookmark(ctx context.Context, annotations map[string]string) error {
	obj := w.query.res.New()
	obj.GetObjectKind().SetGroupVersionKind(w.query.res.Kind)
	if err := errors.Join(setVersion(obj, w.index), meta.NewAccessor().SetAnnotations(obj, annotations)); err != nil {
		return err
	}
	return w.send(ctx, watch.Event{Type: watch.Bookmark, Object: obj})
}

// send returns errStopped if the watch has ended or its client has stalled.
func (w *watcher) send(ctx context.Context, event watch.Event) error {
	if ctx.Err() != nil {
		return errStopped
	}
	select {
	case w.events <- event:
		return nil
	default:
	}
	select {
	case w.events <- event:
		return nil
	case <-ctx.Done():
	case <-time.After(stallTimeout):
	}
	return errStopped
}

// fail sends the error that ended the watch.
func (w *watcher) fail(ctx context.Context, err error) {
	var status *apierrors.StatusError
	switch {
	case errors.Is(err, errStopped):
		return
	case errors.Is(err, state.ErrCompacted):
		status = apierrors.NewResourceExpired(fmt.Sprintf("too old resource version: %d (%d)", w.index, w.reader.cfg.Store.Index()))
	case !errors.As(err, &status):
		status = apierrors.NewInternalError(err)
	}
	_ = w.send(ctx, watch.Event{Type: watch.Error, Object: &status.ErrStatus}) // the watch ends either way
}
