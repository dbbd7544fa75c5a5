package webhook

import (
	"testing"
	"testing/synctest"
	"time"

	v1 "k8s.io/api/admissionregistration/v1"

	"github.com/skein-dev/skein/agent/object"
)

func TestUnusedPolicyIsNotKeptCompiled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &policy{ValidatingAdmissionPolicy: &v1.ValidatingAdmissionPolicy{}}
		object.Default(p.ValidatingAdmissionPolicy)
		first, err := p.compiled()
		if err != nil {
			t.Fatal(err)
		}
		for range 3 {
			time.Sleep(programLifetime / 2)
			if next, _ := p.compiled(); next != first {
				t.Fatal("a policy in use was compiled again")
			}
		}
		time.Sleep(programLifetime)
		synctest.Wait()
		if p.program != nil {
			t.Error("an unused policy is still compiled")
		}
	})
}
