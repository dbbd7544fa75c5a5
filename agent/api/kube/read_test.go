package kube_test

import (
	"bytes"
	"encoding/json"
	"os"
	"slices"
	"strings"
	"testing"

	discoveryv2 "k8s.io/api/apidiscovery/v2"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/serializer/protobuf"
	"k8s.io/apimachinery/pkg/version"

	"github.com/skein-dev/skein/agent/api/apitest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	asTable      = "application/json;as=Table;g=meta.k8s.io;v=v1"
	asMetadata   = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
	asAggregated = "application/json;g=apidiscovery.k8s.io;v=v2;as=APIGroupDiscoveryList"
)

// Each resource that discovery lists must be served in every format.
func TestDiscoveryMatchesResources(t *testing.T) {
	k := apitest.New(t).Kube("")
	listed := 0
	for _, root := range []string{"/api", "/apis"} {
		var groups discoveryv2.APIGroupDiscoveryList
		resp := k.Do("GET", root, "", "Accept", asAggregated+",application/json").Want(200)
		resp.Decode(&groups)
		k.Do("GET", root, "", "Accept", asAggregated, "If-None-Match", resp.Header.Get("ETag")).Want(304)
		for _, g := range groups.Items {
			for _, v := range g.Versions {
				path := strings.ReplaceAll(root+"/"+g.Name+"/"+v.Version, "//", "/")
				plain := k.Do("GET", path, "")
				for _, r := range v.Resources {
					plain.Want(200, `"name":"`+r.Resource+`"`)
					if !slices.Contains(r.Verbs, "watch") {
						continue
					}
					listed++
					k.Do("GET", path+"/"+r.Resource, "").Want(200, `"kind":"`+r.ResponseKind.Kind+`List"`, `"items":[`)
					k.Do("GET", path+"/"+r.Resource, "", "Accept", asTable).Want(200, `"columnDefinitions":[`, `"rows":[`)
					k.Do("GET", path+"/"+r.Resource, "", "Accept", protobufType+",application/json").Want(200, r.ResponseKind.Kind+"List")
				}
			}
		}
	}
	if listed < 30 {
		t.Errorf("discovery lists only %d resources that can be watched", listed)
	}
	k.Do("GET", "/api", "").Want(200, `"versions":["v1"]`)
	k.Do("GET", "/apis", "").Want(200, `"groupVersion":"apps/v1"`)
	k.Do("GET", "/apis/autoscaling", "").Want(200, `"preferredVersion":{"groupVersion":"autoscaling/v2"`)
	k.Do("GET", "/apis/example.com/v1", "").Want(404)
	k.Do("GET", "/openapi/v3", "").Want(200, "apis/apps/v1")
}

func TestProtobuf(t *testing.T) {
	k := apitest.New(t).Kube("")
	types := runtime.NewScheme()
	types.AddKnownTypes(corev1.SchemeGroupVersion, &corev1.ConfigMap{}, &corev1.ConfigMapList{})
	codec := protobuf.NewSerializer(types, types)
	var body bytes.Buffer
	err := codec.Encode(&corev1.ConfigMap{TypeMeta: metav1.TypeMeta{APIVersion: "v1", Kind: "ConfigMap"}, ObjectMeta: metav1.ObjectMeta{Name: "a"}}, &body)
	if err != nil {
		t.Fatal(err)
	}
	k.Do("POST", configMaps, body.String(), contentType, protobufType).Want(201, `"name":"a"`)
	obj, _, err := codec.Decode([]byte(k.Do("GET", configMaps, "", "Accept", protobufType).Want(200).Body), nil, nil)
	if list, ok := obj.(*corev1.ConfigMapList); !ok || len(list.Items) != 1 {
		t.Errorf("Decode() = %v, %v; want a list with one ConfigMap", obj, err)
	}
}

func TestWatchFormats(t *testing.T) {
	k := apitest.New(t).Kube("")
	k.Do("POST", deployments, web).Want(201)
	for accept, kind := range map[string]string{"application/json": "Deployment", asTable: "Table", asMetadata: "PartialObjectMetadata"} {
		// Python spells true with a capital letter.
		resp := k.Open("GET", deployments+"?watch=True&sendInitialEvents=true&allowWatchBookmarks=true&resourceVersionMatch=NotOlderThan", "", "Accept", accept)
		events := json.NewDecoder(resp.Body)
		for _, want := range []string{"ADDED", "BOOKMARK"} {
			var got struct {
				Type   string
				Object metav1.TypeMeta
			}
			if err := events.Decode(&got); err != nil || got.Type != want || got.Object.Kind != kind {
				t.Errorf("Accept %s: got %+v, %v; want %s of kind %s", accept, got, err, want, kind)
			}
		}
	}
}

func TestVersionMatchesLibraries(t *testing.T) {
	var info version.Info
	apitest.New(t).Kube("no token").Do("GET", "/version", "").Want(200).Decode(&info)
	mod, err := os.ReadFile("../../../go.mod")
	if err != nil {
		t.Fatal(err)
	}
	if !bytes.Contains(mod, []byte("k8s.io/apiserver v0."+info.Minor+".")) {
		t.Errorf("/version reports 1.%s, but go.mod requires another release", info.Minor)
	}
}

func TestRequestsAreAuthorized(t *testing.T) {
	w := apitest.New(t)
	w.Kube("unknown").Do("GET", "/api", "").Want(401, `"reason":"Unauthorized"`)
	token, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "view"})
	if err != nil {
		t.Fatal(err)
	}
	k := w.Kube(token.GetToken())
	k.Do("GET", configMaps, "").Want(200)
	k.Do("POST", configMaps, "not parsed: [").Want(403, "cannot create resource")
	k.Do("GET", "/api/v1/secrets", "").Want(403)
}

func TestSecretsOfSystemNamespaceAreHidden(t *testing.T) {
	w := apitest.New(t)
	w.Put(&corev1.Namespace{ObjectMeta: metav1.ObjectMeta{Name: "skein-system", UID: "system"}})
	root := w.Kube("")
	root.Do("POST", "/api/v1/namespaces/skein-system/secrets", `metadata: {name: hidden}`).Want(201)
	root.Do("POST", "/api/v1/namespaces/default/secrets", `metadata: {name: shown}`).Want(201)
	root.Do("GET", "/api/v1/secrets", "").Want(200, "hidden")
	token, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "edit"})
	if err != nil {
		t.Fatal(err)
	}
	for _, query := range []string{"", "?fieldSelector=metadata.name!=x", "?watch=true&timeoutSeconds=1"} {
		if got := w.Kube(token.GetToken()).Do("GET", "/api/v1/secrets"+query, "").Want(200, "shown"); strings.Contains(got.Body, "hidden") {
			t.Errorf("GET secrets%s reveals a Secret of skein-system", query)
		}
	}
}
