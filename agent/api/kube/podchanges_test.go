package kube_test

import (
	"slices"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/api/apitest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
	"github.com/skein-dev/skein/proto/skein/v1/skeinv1connect"
)

const (
	sizedPodPath = "/api/v1/namespaces/default/pods/sized"
	sizedPod     = `{apiVersion: v1, kind: Pod, metadata: {name: sized}, spec: {nodeName: n1, containers: [{name: c, image: i, resources: {requests: {cpu: 200m}}}]}}`
)

func addEphemeral(k *apitest.KubeClient, fields string) apitest.KubeResponse {
	return k.Do("PATCH", sizedPodPath+"/ephemeralcontainers", `{"spec": {"ephemeralContainers": [{"name": "d", "image": "tools"`+fields+`}]}}`, contentType, strategicPatch)
}

func resizeCPU(k *apitest.KubeClient, cpu string) apitest.KubeResponse {
	return k.Do("PATCH", sizedPodPath+"/resize", `{"spec": {"containers": [{"name": "c", "resources": {"requests": {"cpu": "`+cpu+`"}}}]}}`, contentType, strategicPatch)
}

func TestPodSubresourcesNeedOwnPermission(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(sizedPod)
	token, err := w.Root.CreateToken(t.Context(), &skeinv1.CreateTokenRequest{Role: "edit"})
	if err != nil {
		t.Fatal(err)
	}
	k := w.Kube(token.GetToken())
	addEphemeral(k, "").Want(403, "pods/ephemeralcontainers")
	resizeCPU(k, "300m").Want(403, "pods/resize")
	inside := skeinv1connect.NewInsideServiceClient(w.Dial(w.Server.ClientHandler(), token.GetToken()))
	if _, err := inside.Debug(t.Context(), &skeinv1.DebugRequest{Pod: &skeinv1.ObjectRef{Name: "sized"}, Image: "tools"}); err == nil {
		t.Error("Debug succeeded with the role edit")
	}
	// The Pod itself offers no way around the subresource.
	const patch = `{"spec": {"ephemeralContainers": [{"name": "d", "image": "tools"}]}}`
	k.Do("PATCH", sizedPodPath, patch, contentType, strategicPatch).Want(422)
	if _, err := w.Root.Patch(t.Context(), &skeinv1.PatchRequest{Object: &skeinv1.ObjectRef{Kind: "pod", Name: "sized"}, MergePatch: []byte(patch)}); err == nil {
		t.Error("Patch added an ephemeral container")
	}
}

func TestEphemeralContainerObeysPodPolicy(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(sizedPod)
	k := w.Kube("")
	const ptrace = `, "securityContext": {"capabilities": {"add": ["SYS_PTRACE"]}}`
	addEphemeral(k, ptrace).Want(403, "SYS_PTRACE", "--profile=baseline")
	addEphemeral(k, `, "securityContext": {"privileged": true}`).Want(403, "privileged containers")
	addEphemeral(k, `, "securityContext": {"procMount": "Unmasked"}`).Want(422, "spec.ephemeralContainers[0].securityContext.procMount")
	k.Do("PATCH", "/api/v1/namespaces/default", `{"metadata": {"annotations": {"skein.dev/capabilities": "SYS_PTRACE"}}}`, contentType, strategicPatch).Want(200)
	addEphemeral(k, ptrace).Want(200)
}

// A Pod with an ephemeral container can be applied, patched and saved as before.
func TestEphemeralContainerLeavesPodWritable(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(sizedPod)
	k := w.Kube("")
	addEphemeral(k, "").Want(200)
	w.MustApply(sizedPod)
	if _, err := w.Root.Patch(t.Context(), &skeinv1.PatchRequest{Object: &skeinv1.ObjectRef{Kind: "pod", Name: "sized"}, MergePatch: []byte(`{"metadata": {"labels": {"a": "b"}}}`)}); err != nil {
		t.Fatal(err)
	}
	var kept, restored corev1.Pod
	k.Do("GET", sizedPodPath, "").Want(200).Decode(&kept)
	if !slices.ContainsFunc(kept.Spec.EphemeralContainers, func(e corev1.EphemeralContainer) bool { return e.Name == "d" }) {
		t.Errorf("ephemeral containers = %v, want d", kept.Spec.EphemeralContainers)
	}
	other := apitest.Start(t)
	if _, err := other.RestoreSnapshot(w.SaveSnapshot(), &skeinv1.RestoreSnapshotRequest{}); err != nil {
		t.Fatal(err)
	}
	other.Kube("").Do("GET", sizedPodPath, "").Want(200).Decode(&restored)
	if len(restored.Spec.EphemeralContainers) > 0 {
		t.Errorf("restored ephemeral containers = %v, want none", restored.Spec.EphemeralContainers)
	}
}

func TestResizeObeysQuota(t *testing.T) {
	w := apitest.New(t)
	w.MustApply(sizedPod + "\n---\n{apiVersion: v1, kind: ResourceQuota, metadata: {name: q}, spec: {hard: {requests.cpu: 500m}}}")
	k := w.Kube("")
	resizeCPU(k, "501m").Want(403, "exceeded quota")
	resizeCPU(k, "500m").Want(200)
	w.MustApply("{apiVersion: v1, kind: ResourceQuota, metadata: {name: q}, spec: {hard: {requests.cpu: 100m}}}")
	resizeCPU(k, "400m").Want(200) // still above the quota, but less so
}
