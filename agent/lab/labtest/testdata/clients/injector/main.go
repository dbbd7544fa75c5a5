// Command injector is a mutating admission webhook that adds the label "injected" to Pods.
package main

import (
	"encoding/json"
	"fmt"
	"net/http"
	"os"
)

const patch = `[{"op": "add", "path": "/metadata/labels/injected", "value": "true"}]`

func main() {
	err := http.ListenAndServeTLS(":9443", "/certs/tls.crt", "/certs/tls.key", http.HandlerFunc(mutate))
	fmt.Fprintln(os.Stderr, err)
	os.Exit(1)
}

func mutate(w http.ResponseWriter, r *http.Request) {
	var review struct{ Request struct{ UID string } }
	if err := json.NewDecoder(r.Body).Decode(&review); err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	_ = json.NewEncoder(w).Encode(map[string]any{
		"apiVersion": "admission.k8s.io/v1", "kind": "AdmissionReview",
		"response": map[string]any{"uid": review.Request.UID, "allowed": true, "patchType": "JSONPatch", "patch": []byte(patch)},
	})
}
