package gc_test

import (
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/types"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
)

func TestRepeatedEventsAreCounted(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		record := func(by string) {
			w.Leader().RecordEvent(&corev1.Event{
				InvolvedObject: corev1.ObjectReference{Kind: object.KindNode, APIVersion: "v1", Name: "x", UID: "x"},
				Type:           corev1.EventTypeNormal, Reason: "Seen", Message: "seen by " + by,
			})
		}
		for range 5 {
			record("somebody")
		}
		w.Settle()
		record("somebody")
		record("another")
		w.Settle()
		if got := w.Events("x"); got["Seen"] != 7 {
			t.Errorf("got count %d, want 7", got["Seen"])
		}
		n := 0
		for _, row := range w.Store.List(object.KindEvent, "", "") {
			e := leadertest.Decode[corev1.Event](w, row)
			if e.InvolvedObject.Name != "x" {
				continue
			}
			n++
			if e.LastTimestamp.Before(&e.FirstTimestamp) || e.Namespace != "default" || e.Type != corev1.EventTypeNormal {
				t.Errorf("unexpected Event %+v", e)
			}
		}
		if n != 2 {
			t.Errorf("%d events, want 2", n)
		}
	})
}

// Timestamps have one-second resolution and Events that are written together share a version, so
// neither can be used to order the Events.
func TestEventOrderWithinOneSecond(t *testing.T) {
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		want := []string{"Scheduled", "Pulled", "Created", "Started", "Unhealthy", "Killing", "Pulling"}
		for _, reason := range append([]string{"Pulling"}, want...) { // the first Event repeats at the end
			w.Leader().RecordEvent(&corev1.Event{
				InvolvedObject: corev1.ObjectReference{Kind: object.KindNode, APIVersion: "v1", Name: "x", UID: "x"},
				Type:           corev1.EventTypeNormal, Reason: reason, Message: "it happened",
			})
		}
		w.Settle()
		var seen []*corev1.Event
		for _, row := range w.Store.List(object.KindEvent, "", "") {
			if e := leadertest.Decode[corev1.Event](w, row); e.InvolvedObject.Name == "x" {
				seen = append(seen, e)
			}
		}
		slices.SortFunc(seen, core.CompareEvents)
		var got []string
		for _, e := range seen {
			got = append(got, e.Reason)
		}
		if !slices.Equal(got, want) || seen[len(seen)-1].Count != 2 {
			t.Errorf("got reasons %s with a count of %d for the last, want %s with a count of 2", got, seen[len(seen)-1].Count, want)
		}
	})
}

func TestEventsAreTrimmed(t *testing.T) {
	leadertest.SkipIfShort(t)
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		event := func(i int, last time.Time) {
			w.Put(&corev1.Event{
				ObjectMeta:     metav1.ObjectMeta{Name: fmt.Sprintf("e%d", i), Namespace: "default", UID: types.UID(fmt.Sprint(i))},
				InvolvedObject: corev1.ObjectReference{Name: "old"}, LastTimestamp: metav1.Time{Time: last},
			})
		}
		for i := range 10 {
			event(i, time.Now().Add(-time.Hour-time.Minute))
		}
		for i := range 2000 + 50 {
			event(10+i, time.Now().Add(-time.Duration(i)*time.Second/10))
		}
		time.Sleep(3 * time.Minute)
		synctest.Wait()
		rows := w.Store.List(object.KindEvent, "", "")
		if len(rows) > 2000 {
			t.Errorf("%d events, want %d at most", len(rows), 2000)
		}
		if len(rows) < 2000-100 {
			t.Errorf("%d events, want close to %d", len(rows), 2000)
		}
		time.Sleep(2 * time.Hour)
		synctest.Wait()
		if rows := w.Store.List(object.KindEvent, "", ""); len(rows) > 0 {
			t.Errorf("%d events after two hours, want none", len(rows))
		}
	})
}

func TestBusiestWriterLosesEventsFirst(t *testing.T) {
	leadertest.SkipIfShort(t)
	leadertest.Run(t, []string{"n1"}, func(w *leadertest.World) {
		write := func(writer string, n int, last time.Time) {
			for i := range n {
				name := fmt.Sprintf("%s-%d", writer, i)
				w.Put(&corev1.Event{
					ObjectMeta: metav1.ObjectMeta{
						Name: name, Namespace: "default", UID: types.UID(name), CreationTimestamp: metav1.Time{Time: time.Now().Add(-30 * time.Minute)},
						ManagedFields: []metav1.ManagedFieldsEntry{{Manager: writer}},
					},
					Reason: writer, LastTimestamp: metav1.Time{Time: last},
				})
			}
		}
		remaining := func(after time.Duration) map[string]int {
			time.Sleep(after)
			synctest.Wait()
			out := map[string]int{}
			for _, row := range w.Store.List(object.KindEvent, "", "") {
				out[leadertest.Decode[corev1.Event](w, row).Reason]++
			}
			return out
		}
		write("quiet", 20, time.Now().Add(-20*time.Minute))
		write("future", 1, time.Now().AddDate(1, 0, 0))
		write("busy", 2100, time.Now())
		if got := remaining(3 * time.Minute); got["quiet"] != 20 || got["busy"] > 1979 || got["busy"] < 1950 {
			t.Errorf("got Events %v, want all 20 of the quiet writer and 2000 in total", got)
		}
		if got := remaining(30 * time.Minute); got["future"] != 0 {
			t.Error("an Event with a timestamp in the future did not expire")
		}
	})
}
