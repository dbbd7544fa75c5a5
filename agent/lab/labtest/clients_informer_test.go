//go:build lab && clients

package labtest

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	corev1 "k8s.io/api/core/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
	"k8s.io/client-go/tools/clientcmd"
)

// coreClient returns a client-go client for the core group that prefers protobuf, as the generated
// clients do.
func (k *kubeLab) coreClient() *rest.RESTClient {
	k.Helper()
	config, err := clientcmd.BuildConfigFromFlags("", k.kubeconfig())
	if err != nil {
		k.Fatal(err)
	}
	scheme := runtime.NewScheme()
	if err := corev1.AddToScheme(scheme); err != nil {
		k.Fatal(err)
	}
	config.APIPath = "/api"
	config.GroupVersion = &corev1.SchemeGroupVersion
	config.NegotiatedSerializer = serializer.NewCodecFactory(scheme).WithoutConversion()
	config.ContentType = runtime.ContentTypeProtobuf
	config.QPS = -1
	client, err := rest.RESTClientFor(config)
	if err != nil {
		k.Fatal(err)
	}
	return client
}

// An informer sees every value of a counter once and in order, while each node loses power in turn.
// The leader and the node that serves the watch are among them.
func TestClientsInformerMissesNoChange(t *testing.T) {
	k := startKubeLab(t)
	k.kubectl("create", "configmap", "counter", "--from-literal=value=0")
	client := k.coreClient()

	var mu sync.Mutex
	var seen []string
	record := func(obj any) {
		mu.Lock()
		defer mu.Unlock()
		seen = append(seen, obj.(*corev1.ConfigMap).Data["value"])
	}
	_, informer := cache.NewInformerWithOptions(cache.InformerOptions{
		ListerWatcher: cache.NewListWatchFromClient(client, "configmaps", "default", fields.OneTermEqualSelector("metadata.name", "counter")),
		ObjectType:    &corev1.ConfigMap{},
		Handler:       cache.ResourceEventHandlerFuncs{AddFunc: record, UpdateFunc: func(_, obj any) { record(obj) }},
	})
	go informer.RunWithContext(t.Context())

	want := []string{"0"}
	awaitInformer := func() {
		k.await(time.Minute, "the informer (-want +got)", func() string {
			mu.Lock()
			defer mu.Unlock()
			return cmp.Diff(want, seen)
		})
	}
	count := func() {
		for range 20 {
			value := strconv.Itoa(len(want))
			// The patch is idempotent, so it can be repeated if its outcome is unknown.
			k.await(time.Minute, "a write", func() string {
				ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
				defer cancel()
				err := client.Patch(types.MergePatchType).Namespace("default").Resource("configmaps").Name("counter").
					Body(fmt.Appendf(nil, `{"data": {"value": %q}}`, value)).Do(ctx).Error()
				if err != nil {
					return err.Error()
				}
				return ""
			})
			want = append(want, value)
		}
	}
	awaitInformer()
	for _, node := range []string{"n1", "n2", "n3"} {
		count()
		k.lab.lab("kill", node)
		count()
		awaitInformer()
		k.lab.lab("heal")
		k.awaitNode(time.Minute, node, "True AgentReady")
	}
}
