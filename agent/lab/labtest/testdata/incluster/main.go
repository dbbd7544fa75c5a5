// Command incluster uses the Kubernetes API from inside a Pod, with client-go's in-cluster
// configuration.
//
//	incluster idle                 do nothing
//	incluster token                print the Pod's token
//	incluster request METHOD PATH  print the status code of a request to kubernetes.default.svc
//	incluster controller NAME      hold a Lease, and write and watch a ConfigMap
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os"
	"strconv"
	"time"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/types"
	"k8s.io/apimachinery/pkg/watch"
	"k8s.io/client-go/dynamic"
	"k8s.io/client-go/rest"
	"k8s.io/client-go/tools/cache"
)

// The defaults of client-go's leader election.
const (
	retryPeriod    = 2 * time.Second
	renewDeadline  = 10 * time.Second
	requestTimeout = renewDeadline / 2
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

func main() {
	if os.Args[1] == "idle" {
		time.Sleep(time.Hour)
		return
	}
	config := must(rest.InClusterConfig())
	config.QPS = -1
	switch os.Args[1] {
	case "token":
		fmt.Print(config.BearerToken)
	case "request":
		client := must(rest.HTTPClientFor(config))
		client.Timeout = 3 * time.Second
		resp := must(client.Do(must(http.NewRequest(os.Args[2], "https://kubernetes.default.svc"+os.Args[3], nil))))
		fmt.Print(resp.StatusCode)
	case "controller":
		client := must(dynamic.NewForConfig(config))
		name := os.Args[2]
		configMaps := client.Resource(schema.GroupVersionResource{Version: "v1", Resource: "configmaps"}).Namespace("default")
		inform(configMaps, name)
		go count(configMaps, name)
		lead(client.Resource(schema.GroupVersionResource{Group: "coordination.k8s.io", Version: "v1", Resource: "leases"}).Namespace("default"), name)
	}
}

// inform prints each value that an informer sees in the ConfigMap.
func inform(configMaps dynamic.ResourceInterface, name string) {
	informer := cache.NewSharedInformer(&cache.ListWatch{
		ListWithContextFunc: func(ctx context.Context, opts metav1.ListOptions) (runtime.Object, error) {
			return configMaps.List(ctx, opts)
		},
		WatchFuncWithContext: func(ctx context.Context, opts metav1.ListOptions) (watch.Interface, error) {
			return configMaps.Watch(ctx, opts)
		},
	}, &unstructured.Unstructured{}, 0)
	must(informer.AddEventHandler(cache.ResourceEventHandlerFuncs{UpdateFunc: func(_, obj any) {
		if u := obj.(*unstructured.Unstructured); u.GetName() == name {
			value, _, _ := unstructured.NestedString(u.Object, "data", "n")
			fmt.Println("saw", value)
		}
	}}))
	go informer.RunWithContext(context.Background())
	cache.WaitForCacheSync(nil, informer.HasSynced)
}

// count writes increasing values to the ConfigMap, and prints those that the server confirms.
func count(configMaps dynamic.ResourceInterface, name string) {
	for n := range 3000 {
		ctx, cancel := context.WithTimeout(context.Background(), requestTimeout)
		_, err := configMaps.Patch(ctx, name, types.MergePatchType, []byte(`{"data":{"n":"`+strconv.Itoa(n)+`"}}`), metav1.PatchOptions{})
		cancel()
		if err == nil {
			fmt.Println("wrote", n)
		} else {
			log.Print(err)
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// lead renews a Lease on the schedule of client-go's leader election, and exits if that would lose
// leadership. Package leaderelection itself needs the clientset, which is slow to compile.
func lead(leases dynamic.ResourceInterface, name string) {
	lease := must(leases.Create(context.Background(), &unstructured.Unstructured{Object: map[string]any{
		"apiVersion": "coordination.k8s.io/v1", "kind": "Lease", "metadata": map[string]any{"name": name},
		"spec": map[string]any{"holderIdentity": name, "leaseDurationSeconds": int64(15)},
	}}, metav1.CreateOptions{}))
	renew := func(ctx context.Context, reread bool) error {
		ctx, cancel := context.WithTimeout(ctx, requestTimeout)
		defer cancel()
		next := lease.DeepCopy()
		var err error
		if reread {
			if next, err = leases.Get(ctx, name, metav1.GetOptions{}); err != nil {
				return err
			}
		}
		next.Object["spec"].(map[string]any)["renewTime"] = time.Now().UTC().Format(metav1.RFC3339Micro)
		if next, err = leases.Update(ctx, next, metav1.UpdateOptions{}); err == nil {
			lease = next
		}
		return err
	}
	for ; ; time.Sleep(retryPeriod) {
		start := time.Now()
		ctx, cancel := context.WithTimeout(context.Background(), renewDeadline)
		for renew(ctx, false) != nil && renew(ctx, true) != nil {
			time.Sleep(retryPeriod)
			if ctx.Err() != nil {
				log.Fatal("lost the Lease")
			}
		}
		cancel()
		fmt.Println("renewed", time.Since(start).Milliseconds())
	}
}
