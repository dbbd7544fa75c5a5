package accounts_test

import (
	"encoding/json"
	"net/http"
	"testing"

	corev1 "k8s.io/api/core/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/core"
	"github.com/skein-dev/skein/consensus/state"
)

func TestSecretTokenEndsWithItsAccount(t *testing.T) {
	w, root, _ := newWorld(t)
	const manifest = `{apiVersion: v1, kind: Secret, type: kubernetes.io/service-account-token,
  metadata: {name: ci, annotations: {kubernetes.io/service-account.name: robot}}}`
	w.MustApply(manifest)
	read := func() (secret corev1.Secret, token string) {
		root.Do("GET", base+"secrets/ci", "").Want(http.StatusOK).Decode(&secret)
		return secret, string(secret.Data[corev1.ServiceAccountTokenKey])
	}
	record := func(annotation string) { // as the leader does
		row, _ := w.Consensus.Store().Get(state.Key{Kind: object.KindSecret, Namespace: "default", Name: "ci"})
		secret, err := object.Decode[corev1.Secret](row)
		if err != nil {
			t.Fatal(err)
		}
		secret.Annotations[annotation] = w.Server.Accounts.AccountUID("default", "robot")
		w.Put(secret)
	}
	recreate := func() {
		root.Do("DELETE", base+"serviceaccounts/robot", "").Want(http.StatusOK)
		w.MustApply(account)
	}

	stale, first := read() // release 0.3.0 shows the same token
	record(core.AnnotationFirstAccount)
	if _, got := read(); got != first {
		t.Error("recording the account changed the token")
	}
	w.Kube(first).Do("GET", configMaps, "").Want(http.StatusOK)
	recreate()
	w.Kube(first).Do("GET", configMaps, "").Want(http.StatusUnauthorized)

	// No write of the Secret removes the record or stores the old token.
	record(core.AnnotationLaterAccount)
	stale.ResourceVersion = ""
	body, err := json.Marshal(&stale)
	if err != nil {
		t.Fatal(err)
	}
	root.Do("PUT", base+"secrets/ci", string(body)).Want(http.StatusOK)
	root.Do("PATCH", base+"secrets/ci", `{"metadata":{"annotations":{"`+core.AnnotationFirstAccount+`":null}}}`)
	w.MustApply(manifest)
	w.Kube(first).Do("GET", configMaps, "").Want(http.StatusUnauthorized)

	_, second := read()
	w.Kube(second).Do("GET", configMaps, "").Want(http.StatusOK)
	recreate()
	w.Kube(second).Do("GET", configMaps, "").Want(http.StatusUnauthorized)
}

func TestPodTokenIsNotForFutureAccounts(t *testing.T) {
	w, root, _ := newWorld(t)
	before := mountedToken(w)
	root.Do("DELETE", base+"serviceaccounts/robot", "").Want(http.StatusOK)
	without := mountedToken(w)
	w.MustApply(account)
	w.Kube(before).Do("GET", configMaps, "").Want(http.StatusUnauthorized)
	w.Kube(without).Do("GET", configMaps, "").Want(http.StatusUnauthorized)
	w.Kube(mountedToken(w)).Do("GET", configMaps, "").Want(http.StatusOK)
}
