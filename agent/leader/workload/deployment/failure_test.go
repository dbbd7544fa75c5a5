package deployment_test

import (
	"testing"

	"github.com/skein-dev/skein/agent/leader/leadertest"
	"github.com/skein-dev/skein/agent/object"
)

func TestConditionReportsMainProblem(t *testing.T) {
	leadertest.Run(t, leadertest.ThreeNodes, func(w *leadertest.World) {
		w.Deploy("web", 3, "web:missing")
		w.Settle()
		w.Settle()
		w.WantProgress("then", object.ReasonRevFailed, "0 of 3 available; pod web-", ", pull image web:missing: registry docker.io: 404 image or tag not found")
	})
}
