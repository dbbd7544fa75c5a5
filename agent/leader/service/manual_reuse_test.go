package service_test

import (
	"slices"
	"testing"
	"time"

	discoveryv1 "k8s.io/api/discovery/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
)

// A deleted Pod's address is later reused by another Pod, possibly in another namespace.
func TestManualEndpointsDropDeletedPodAddresses(t *testing.T) {
	leadertest.Run(t, []string{"n1", "n2"}, func(w *leadertest.World) {
		w.Deploy("web", 2, "web:v1")
		w.Settle()
		var addrs []string
		for i, p := range w.Pods() {
			p.Status.PodIP = []string{"10.64.9.1", "10.64.9.2"}[i]
			addrs = append(addrs, p.Status.PodIP)
			w.Put(p)
		}
		slice := &discoveryv1.EndpointSlice{ObjectMeta: metav1.ObjectMeta{Name: "db-1", Namespace: "default", UID: "s", Labels: map[string]string{object.LabelServiceName: "db"}}}
		networking.SetPodAddresses(slice, addrs)
		w.Put(slice)
		allowed := func() []string {
			row, _ := w.Store.Get(object.KeyOf(slice))
			return networking.PodAddresses(leadertest.Decode[discoveryv1.EndpointSlice](w, row).Annotations)
		}
		time.Sleep(10 * time.Minute)
		if got := allowed(); !slices.Equal(got, addrs) {
			t.Errorf("while the Pods exist: got addresses %v, want both", got)
		}
		w.Delete(object.KeyOf(w.Pods()[0]))
		time.Sleep(time.Second)
		if got := allowed(); len(got) != 1 {
			t.Errorf("after deleting one Pod: got addresses %v, want one", got)
		}
		w.StopLeader()
		for _, p := range w.Pods() {
			w.Delete(object.KeyOf(p))
		}
		w.StartLeader()
		time.Sleep(time.Second)
		if got := allowed(); len(got) != 0 {
			t.Errorf("after deleting the Pods while there was no leader: got addresses %v, want none", got)
		}
	})
}
