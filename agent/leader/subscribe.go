package leader

import (
	"errors"

	"github.com/skein-dev/skein/agent/leader/cache"
	"github.com/skein-dev/skein/agent/leader/controller"
	"github.com/skein-dev/skein/consensus/state"
)

// subscribe registers the controllers' watches with the cache. Controllers that watch the same kind
// are called in the order given, before the watchers of any later kind.
func subscribe(to *cache.Cache, controllers []*controller.Controller) {
	var kinds []string
	puts := map[string][]func(state.Key, *state.Row) error{}
	for _, c := range controllers {
		w := c.Watches
		for _, r := range w.OnRow {
			if puts[r.Kind] == nil {
				kinds = append(kinds, r.Kind)
			}
			puts[r.Kind] = append(puts[r.Kind], r.Put)
		}
		w.OnRow = nil
		to.Subscribe(w)
	}
	var rows []cache.RowWatch
	for _, kind := range kinds {
		rows = append(rows, cache.RowWatch{Kind: kind, Put: func(key state.Key, row *state.Row) error {
			var errs []error
			for _, put := range puts[kind] {
				errs = append(errs, put(key, row))
			}
			return errors.Join(errs...)
		}})
	}
	to.Subscribe(cache.Watches{OnRow: rows})
}
