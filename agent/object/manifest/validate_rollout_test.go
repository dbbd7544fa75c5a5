package manifest

import (
	"testing"

	"github.com/skein-dev/skein/agent/object/objecttest"
)

func TestRolloutAnnotationErrors(t *testing.T) {
	checkErrors(t, "rollout_errors.txt", objecttest.Deployment, []mutation{
		{`team: "blue"`, `skein.dev/rollback: never`},
		{`team: "blue"`, `skein.dev/canary: "0"`},
		{`team: "blue"`, `skein.dev/canary: 10%`},
	})
}
