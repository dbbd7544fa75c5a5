package connect_test

import (
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/api/apitest"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func TestInspectRejectsNonPodAddresses(t *testing.T) {
	w := apitest.New(t)
	for _, addr := range []string{"192.0.2.1", "169.254.169.254", "no address", "10.96.0.1"} {
		if _, err := w.Server.Inspect(t.Context(), &skeinv1.InspectRequest{Pods: map[string]string{"n2": addr}}); err == nil || !strings.Contains(err.Error(), "is not a Pod address") {
			t.Errorf("Inspect(%s) = %v, want an error that it is not a Pod address", addr, err)
		}
	}
}
