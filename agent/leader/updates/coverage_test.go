package updates_test

import (
	"slices"
	"testing"
	"time"
)

func TestCoverageKeepsNeighborsUntilTheNextRelease(t *testing.T) {
	inWorld(t, func(w *world) {
		want := []string{"db:5432 in project shared"}
		w.set(func() { w.neighbors = want })
		w.follow(shop, eager(app))
		w.pass(time.Minute)
		w.set(func() { w.neighbors = nil })
		w.pass(time.Hour)
		if got := w.state().Coverage.Neighbors; !slices.Equal(got, want) {
			w.T.Errorf("the neighbors are %q, want %q", got, want)
		}

		w.push(app, "app2")
		w.pass(2 * day)
		if got := w.state().Coverage.Neighbors; len(got) > 0 {
			w.T.Errorf("the neighbors are %q after a release, want none", got)
		}
	})
}
