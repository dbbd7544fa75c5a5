package object_test

import (
	"testing"

	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/skein-dev/skein/agent/object"
	"github.com/skein-dev/skein/agent/object/networking"
	"github.com/skein-dev/skein/agent/object/schema"
)

func TestAddressPoolAnnotations(t *testing.T) {
	t.Parallel()
	for key, valid := range map[string]bool{networking.AnnotationProbe: true, "skein.dev/probes": false} {
		pool := &object.AddressPool{
			ObjectMeta: metav1.ObjectMeta{Name: "lan", Annotations: map[string]string{key: "false"}},
			Spec:       networking.AddressPoolSpec{Addresses: []string{"192.0.2.50-59"}},
		}
		var problems schema.Problems
		object.Validate(pool, &problems)
		if (len(problems.List) == 0) != valid {
			t.Errorf("%s: problems = %v, want valid = %t", key, problems, valid)
		}
	}
}
