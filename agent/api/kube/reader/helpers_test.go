package reader

import (
	"fmt"
	"net/url"
	"sync/atomic"
	"testing"
	"testing/synctest"

	corev1 "k8s.io/api/core/v1"
	metainternalversion "k8s.io/apimachinery/pkg/apis/meta/internalversion"
	metascheme "k8s.io/apimachinery/pkg/apis/meta/internalversion/scheme"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"

	"github.com/skein-dev/skein/agent/api/kube/resource"
	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/consensus/state"
	logv1 "github.com/skein-dev/skein/proto/log/v1"
)

// A fixture is a Reader of Pods. Pods with the label "hidden" have no view.
type fixture struct {
	*Reader
	t           testing.TB
	store       *state.Store
	pods        *resource.Resource
	conversions atomic.Int64
}

// newFixture returns a fixture whose store is at index 1.
func newFixture(t testing.TB, options ...state.Option) *fixture {
	f := &fixture{t: t, store: state.New(options...)}
	f.Reader = New(Config{Store: f.store})
	out := func(row *state.Row) (runtime.Object, error) {
		f.conversions.Add(1)
		pod, err := object.Decode[corev1.Pod](row)
		if err != nil || pod.Labels["hidden"] != "" {
			return nil, err
		}
		return pod, nil
	}
	f.pods = &resource.Resource{
		GroupVersionResource: corev1.SchemeGroupVersion.WithResource("pods"), Namespaced: true,
		New: (&corev1.Pod{}).DeepCopyObject, NewList: (&corev1.PodList{}).DeepCopyObject,
		Stored: &resource.Stored{
			Sources: []resource.Source{{Kind: object.KindPod, Out: out, Index: resource.Indexes(object.KindPod)}},
			Fields: func(obj runtime.Object) fields.Set {
				return fields.Set{"spec.nodeName": obj.(*corev1.Pod).Spec.NodeName}
			},
		},
	}
	f.commit()
	return f
}

// pod returns a Pod in the namespace "a". labels are pairs of keys and values.
func pod(name string, labels ...string) *corev1.Pod {
	p := &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Namespace: "a", Name: name, UID: types.UID(name), Labels: map[string]string{}}}
	for i := 0; i < len(labels); i += 2 {
		p.Labels[labels[i]] = labels[i+1]
	}
	return p
}

// commit applies one log entry. It stores objects, and deletes the Pods that strings name.
func (f *fixture) commit(changes ...any) {
	f.t.Helper()
	txn := &logv1.Txn{}
	for _, change := range changes {
		switch c := change.(type) {
		case string:
			txn.Ops = append(txn.Ops, &logv1.Op{Key: object.KeyOf(pod(c)).Proto(), Change: &logv1.Op_Delete{Delete: true}})
		case object.Object:
			op, err := object.Put(c, object.AnyVersion)
			if err != nil {
				f.t.Fatal(err)
			}
			txn.Ops = append(txn.Ops, op)
		}
	}
	if err := f.store.Apply(f.store.Index()+1, txn); err != nil {
		f.t.Fatal(err)
	}
}

func (f *fixture) options(query string) *metainternalversion.ListOptions {
	f.t.Helper()
	var opts metainternalversion.ListOptions
	values, err := url.ParseQuery(query)
	if err == nil {
		err = metascheme.ParameterCodec.DecodeParameters(values, metav1.SchemeGroupVersion, &opts)
	}
	if err != nil {
		f.t.Fatal(err)
	}
	return &opts
}

func (f *fixture) watch(query string) watch.Interface {
	f.t.Helper()
	w, err := f.Watch(f.t.Context(), f.pods, "", f.options(query))
	if err != nil {
		f.t.Fatal(err)
	}
	return w
}

// pending describes the events that a watch has ready. It must be called in a synctest bubble.
func pending(w watch.Interface) []string {
	var out []string
	for {
		synctest.Wait()
		select {
		case event, ok := <-w.ResultChan():
			if !ok {
				return append(out, "closed")
			}
			out = append(out, describe(event))
		default:
			return out
		}
	}
}

func describe(event watch.Event) string {
	obj := event.Object
	if cached, ok := obj.(runtime.CacheableObject); ok {
		obj = cached.GetObject()
	}
	if status, ok := obj.(*metav1.Status); ok {
		return fmt.Sprint(event.Type, " ", status.Code, " ", status.Reason)
	}
	m := obj.(metav1.Object)
	if m.GetAnnotations()[metav1.InitialEventsAnnotationKey] == "true" {
		return fmt.Sprintf("%s end@%s", event.Type, m.GetResourceVersion())
	}
	return fmt.Sprintf("%s %s@%s", event.Type, m.GetName(), m.GetResourceVersion())
}
