package object

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	appsv1 "k8s.io/api/apps/v1"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"pgregory.net/rapid"

	"github.com/skein-dev/skein/agent/object/schema"
	"github.com/skein-dev/skein/consensus/state"
	"github.com/skein-dev/skein/internal/dev/testtier"
)

func TestEncodeDecodeRoundTrip(t *testing.T) {
	for _, k := range kinds {
		t.Run(k.Name, func(t *testing.T) {
			obj := k.New()
			obj.SetName("x")
			obj.SetUID("u")
			obj.SetResourceVersion("99")
			if k.Namespaced {
				obj.SetNamespace("ns")
			}
			o, err := Encode(obj)
			if err != nil {
				t.Fatal(err)
			}
			if obj.GetResourceVersion() != "99" {
				t.Error("Encode changed its argument")
			}
			row := state.RowOf(o)
			row.Version = 7
			got, err := DecodeAny(row)
			if err != nil {
				t.Fatal(err)
			}
			if got.GetResourceVersion() != "7" || Version(got) != 7 || KeyOf(got) != row.Key || row.Key.Kind != k.Name {
				t.Errorf("DecodeAny returned version %q of %s, want version 7 of %s", got.GetResourceVersion(), KeyOf(got), row.Key)
			}
			again, err := Encode(got)
			if err != nil {
				t.Fatal(err)
			}
			if diff := cmp.Diff(string(o.GetBody()), string(again.GetBody())); diff != "" {
				t.Errorf("body (-first +second):\n%s", diff)
			}
			if gvk := got.GetObjectKind().GroupVersionKind(); gvk.Kind != k.Name || gvk.GroupVersion().String() != k.APIVersion {
				t.Errorf("group, version and kind = %s, want %s %s", gvk, k.APIVersion, k.Name)
			}
		})
	}
}

func TestEncodeRejectsInvalidObjects(t *testing.T) {
	tests := map[string]Object{
		"no name":              &corev1.Node{ObjectMeta: metav1.ObjectMeta{UID: "u"}},
		"no uid":               &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n"}},
		"no namespace":         &corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "n", UID: "u"}},
		"unexpected namespace": &corev1.Node{ObjectMeta: metav1.ObjectMeta{Name: "n", UID: "u", Namespace: "x"}},
		"unknown kind":         &corev1.Binding{ObjectMeta: metav1.ObjectMeta{Name: "n", UID: "u", Namespace: "x"}},
	}
	for name, obj := range tests {
		if _, err := Put(obj, 0); err == nil {
			t.Errorf("%s: Put succeeded, want error", name)
		}
	}
}

func TestDecodeErrors(t *testing.T) {
	pod := &state.Row{Key: state.Key{Kind: KindPod, Namespace: "a", Name: "b"}, Body: []byte(`{}`)}
	if _, err := Decode[corev1.Node](pod); err == nil {
		t.Error("decoded a Pod as a Node")
	}
	if _, err := Decode[string](pod); err == nil {
		t.Error("decoded a Pod as a string")
	}
	if _, err := DecodeAny(&state.Row{Key: state.Key{Kind: "Later"}}); err == nil {
		t.Error("decoded an unknown kind")
	}
	if _, err := Decode[corev1.Pod](&state.Row{Key: pod.Key, Body: []byte(`{"spec":7}`)}); err == nil {
		t.Error("decoded an invalid body")
	}
}

func TestOpsCarryExpectedVersion(t *testing.T) {
	key := state.Key{Kind: KindPod, Namespace: "a", Name: "b"}
	if op := Delete(key, 5); op.GetExpect() != 5 || !op.GetDelete() || op.GetKey().GetName() != "b" {
		t.Errorf("Delete(key, 5) = %v, want a deletion of b that expects version 5", op)
	}
	if op := Check(key, 0); op.Expect == nil || op.GetExpect() != 0 || !op.GetCheck() {
		t.Errorf("Check(key, 0) = %v, want a check that expects version 0", op)
	}
	if op := Delete(key, AnyVersion); op.Expect != nil {
		t.Errorf("Delete(key, AnyVersion) = %v, want no expected version", op)
	}
	op, err := Put(&corev1.Pod{ObjectMeta: metav1.ObjectMeta{Name: "b", Namespace: "a", UID: "u"}}, 3)
	if err != nil || op.GetExpect() != 3 || op.GetPut().GetUid() != "u" || op.GetPut().GetKey().GetKind() != KindPod {
		t.Errorf("Put(pod, 3) = %v, %v; want a write of the Pod that expects version 3", op, err)
	}
}

func TestIndexStrings(t *testing.T) {
	owner := &Revision{ObjectMeta: metav1.ObjectMeta{Name: "web-x", UID: "rev-uid"}}
	meta := metav1.ObjectMeta{
		Name: "x", UID: "u", Namespace: "ns", Labels: map[string]string{"b": "2", "a": ""},
		OwnerReferences: []metav1.OwnerReference{ControllerRef(owner), {Kind: "Other", UID: "not-a-controller"}},
	}
	bare := metav1.ObjectMeta{Name: "x", UID: "u", Labels: map[string]string{"a": "b"}}
	tests := map[string]struct {
		obj  Object
		want []string
	}{
		"bound Pod": {
			&corev1.Pod{ObjectMeta: meta, Spec: corev1.PodSpec{NodeName: "n1"}},
			[]string{"node=n1", hinted, "owner=rev-uid", "ref=not-a-controller", "label:a=", "label:b=2"},
		},
		"unbound Pod": {&corev1.Pod{ObjectMeta: meta}, []string{"node=", hinted, "owner=rev-uid", "ref=not-a-controller", "label:a=", "label:b=2"}},
		"Deployment":  {&appsv1.Deployment{ObjectMeta: meta}, []string{hinted, "owner=rev-uid", "ref=not-a-controller", "label:a=", "label:b=2"}},
		"Image":       {&Image{ObjectMeta: bare, Spec: ImageSpec{Digest: "sha256:0"}}, []string{"digest=sha256:0", "label:a=b"}},
		"Event":       {&corev1.Event{ObjectMeta: meta, InvolvedObject: corev1.ObjectReference{UID: "pod"}}, []string{"about=pod", "owner=rev-uid", "ref=not-a-controller"}},
		"Node":        {&corev1.Node{ObjectMeta: bare}, nil},
	}
	for name, tt := range tests {
		t.Run(name, func(t *testing.T) {
			if diff := cmp.Diff(tt.want, indexOf(tt.obj)); diff != "" {
				t.Errorf("index (-want +got):\n%s", diff)
			}
			labels := Labels(rowOf(t, tt.obj, 1))
			if diff := cmp.Diff(tt.obj.GetLabels(), labels); diff != "" {
				t.Errorf("labels (-want +got):\n%s", diff)
			}
		})
	}
}

func TestLookup(t *testing.T) {
	for _, word := range []string{"pod", "Pods", "PO", "Pod"} {
		if k, ok := Lookup(word); !ok || k.Name != KindPod {
			t.Errorf("Lookup(%q) = %s, %v; want Pod", word, k.Name, ok)
		}
	}
	for word, want := range map[string]string{
		"deploy": KindDeployment, "deployments.apps": KindDeployment, "rev": KindRevision, "no": KindNode,
		"svc": KindService, "netpol": KindNetworkPolicy, "networkpolicies.networking.k8s.io": KindNetworkPolicy, "endpointslice": KindEndpointSlice,
		"ns": KindNamespace, "ev": KindEvent, "img": KindImage, "images": KindImage,
		"jobs.v1.batch": KindJob, "pods.v1.": KindPod, "hpa.v1.autoscaling": KindHorizontalPodAutoscaler, "hpa.v2.autoscaling": KindHorizontalPodAutoscaler,
	} {
		if k, ok := Lookup(word); !ok || k.Name != want {
			t.Errorf("Lookup(%q) = %s, %v; want %s", word, k.Name, ok, want)
		}
	}
	for _, word := range []string{"", "token", "tokens", "keyring", "authority", "selection", "selections", "gtw", "pods.apps", "jobs.v1.apps", "jobs.v7.batch"} {
		if k, ok := Lookup(word); ok {
			t.Errorf("Lookup(%q) = %s, want no match", word, k.Name)
		}
	}
	for word, want := range map[string]string{"pds": "pods", "deploymnet": "deployments", "nods": "nodes", "hap": "horizontalpodautoscalers", "hpas": "horizontalpodautoscalers", "zebra": "", "tokens": "", strings.Repeat("x", 1000): ""} {
		if got := Nearest(word); got != want {
			t.Errorf("Nearest(%.20s) = %q, want %q", word, got, want)
		}
	}
}

func TestNames(t *testing.T) {
	if got := PodName(RevisionName("web", "abc"), 0); got != "web-abc-bbbbb" {
		t.Errorf("PodName = %s, want web-abc-bbbbb", got)
	}
	if got := PodName("w", math.MaxUint64); len(got) != len("w-xxxxx") {
		t.Errorf("PodName = %s, want a five-character suffix", got)
	}
	testtier.Check(t, func(t *rapid.T) {
		ref := rapid.String().Draw(t, "reference")
		name := ImageName(ref)
		p := &schema.Problems{}
		validateMetadata(p, &Image{ObjectMeta: metav1.ObjectMeta{Name: name}})
		if len(p.List) > 0 {
			t.Fatalf("ImageName returned the invalid name %q: %v", name, p.List)
		}
		if other := ref + "x"; ImageName(other) == name {
			t.Fatalf("%q and %q both map to %q", ref, other, name)
		}
	})
	for name, ok := range map[string]bool{"n1": true, "db.example.com": true, "N1": false, "": false, "a/b": false, "-": false, strings.Repeat("a", 64): false} {
		if err := ValidName(name); (err == nil) != ok {
			t.Errorf("ValidName(%q) = %v, want valid = %t", name, err, ok)
		}
	}
}

func TestSelectors(t *testing.T) {
	set := map[string]string{"app": "web", "tier": "front", "x/y": ""}
	for selector, want := range map[string]bool{
		"": true, "app=web": true, "app==web": true, "app=db": false, "app!=db": true, "none!=db": true, "app!=web": false, "app": true, "none": false, "!none": true,
		"!app": false, "app in (web,db)": true, "app notin (db)": true, "app notin (web)": false, "app=web,tier=front": true, "app=web,tier=back": false, "x/y=": true,
	} {
		match, err := MatchLabels(selector)
		if err != nil {
			t.Errorf("MatchLabels(%q): %v", selector, err)
		} else if match(set) != want {
			t.Errorf("label selector %q: match = %v, want %v", selector, !want, want)
		}
	}
	for _, selector := range []string{"app=web=x", "a b", "app in", "=x", "a=b c", strings.Repeat("a,", 5000)} {
		if _, err := MatchLabels(selector); err == nil {
			t.Errorf("%.20q was accepted", selector)
		}
	}
	row := rowOf(t, &corev1.Pod{
		ObjectMeta: metav1.ObjectMeta{Name: "web-1", Namespace: "ns", UID: "u"}, Spec: corev1.PodSpec{NodeName: "n1"}, Status: corev1.PodStatus{Phase: corev1.PodRunning},
	}, 1)
	for selector, want := range map[string]bool{
		"": true, "metadata.name=web-1": true, "metadata.name==web-2": false, "metadata.namespace=ns,spec.nodeName=n1": true, "spec.nodeName!=n1": false,
		"status.phase=Running": true, "status.phase!=Running": false, "status.podIP=": true, " status.phase = Running ": true,
	} {
		match, err := MatchFields(KindOf(&corev1.Pod{}), selector)
		if err != nil {
			t.Errorf("MatchFields(%q): %v", selector, err)
		} else if match(row) != want {
			t.Errorf("field selector %q: match = %v, want %v", selector, !want, want)
		}
	}
	for selector, want := range map[string]string{
		"spec.nodename=n1": "did you mean spec.nodeName?", "spec.nodeName": "use FIELD=VALUE", "metadata.name=a=b": "escape", "involvedObject.name=x": "is not supported for pod",
	} {
		if _, err := MatchFields(KindOf(&corev1.Pod{}), selector); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("MatchFields(%q) returned %v, want an error with %q", selector, err, want)
		}
	}
	event := rowOf(t, &corev1.Event{
		ObjectMeta: metav1.ObjectMeta{Name: "e", Namespace: "ns", UID: "u"}, InvolvedObject: corev1.ObjectReference{Kind: "Pod", Name: "web-1", UID: "p"}, Type: "Warning",
	}, 1)
	match, err := MatchFields(KindOf(&corev1.Event{}), "involvedObject.kind=Pod,involvedObject.name=web-1,type!=Normal")
	if err != nil || !match(event) {
		t.Errorf("the Event selector does not match the Event (error: %v)", err)
	}
}

func FuzzSelectors(f *testing.F) {
	f.Add("a=b,c!=d,!e,f in (g,h)", "metadata.name=x,status.phase!=Running")
	row := &state.Row{Key: state.Key{Kind: KindPod, Name: "x"}, Body: []byte(`{"status":{"phase":[]},"spec":7}`)}
	f.Fuzz(func(t *testing.T, labels, fields string) {
		if match, err := MatchLabels(labels); err == nil {
			match(map[string]string{"a": "b"})
		}
		if match, err := MatchFields(KindOf(&corev1.Pod{}), fields); err == nil {
			match(row)
		}
	})
}

func TestKindsOmitsInternal(t *testing.T) {
	var names []string
	for _, k := range Kinds() {
		names = append(names, k.Plural)
		if k.Internal {
			t.Errorf("%s is internal", k.Name)
		}
	}
	if want := []string{"pods", "deployments", "statefulsets", "daemonsets", "replicasets", "replicationcontrollers", "jobs", "cronjobs", "revisions", "services", "endpoints", "endpointslices", "networkpolicies", "addresspools", "poddisruptionbudgets", "ingresses", "ingressclasses", "routers", "tlscertificates", "horizontalpodautoscalers", "resourcequotas", "limitranges", "configmaps", "secrets", "persistentvolumeclaims", "persistentvolumes", "storageclasses", "priorityclasses", "serviceaccounts", "roles", "clusterroles", "rolebindings", "clusterrolebindings", "leases", "customresourcedefinitions", "nodes", "namespaces", "events", "images", "mutatingwebhookconfigurations", "validatingwebhookconfigurations", "validatingadmissionpolicies", "validatingadmissionpolicybindings", "apiservices", "runtimeclasses", "podtemplates", "controllerrevisions", "projectplacements", "projectnetworks", "dockernetworks"}; !slices.Equal(names, want) {
		t.Errorf("Kinds() = %v, want %v", names, want)
	}
	if k, ok := KindNamed(KindAuthority); !ok || k.Plural != "authorities" {
		t.Errorf("KindNamed(KindAuthority) = %v, want the plural authorities", k)
	}
}

func TestUnsupportedAcceptsAliases(t *testing.T) {
	for word, want := range map[string]string{
		"tlsroutes.gateway": "TLSRoute", "tcproutes": "TCPRoute",
	} {
		msg, hint, ok := Unsupported(word)
		if !ok || !strings.Contains(msg, "the kind "+want+" is") || hint == "" {
			t.Errorf("Unsupported(%q) = %q, %q, %v; want a message about %s and a hint", word, msg, hint, ok, want)
		}
	}
	for _, word := range []string{"", "pods", "deploy", "svc", "networkpolicies", "ep", "foo", "s"} {
		if msg, _, ok := Unsupported(word); ok {
			t.Errorf("Unsupported(%q) = %q, want false", word, msg)
		}
	}
}

// rowOf encodes obj as a row with the given version.
func rowOf(t testing.TB, obj Object, version uint64) *state.Row {
	t.Helper()
	o, err := Encode(obj)
	if err != nil {
		t.Fatal(err)
	}
	row := state.RowOf(o)
	row.Version = version
	return row
}
