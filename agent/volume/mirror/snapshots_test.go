package mirror

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/skein-dev/skein/agent/object/storage"
	"github.com/skein-dev/skein/agent/volume/freeze"
	"github.com/skein-dev/skein/agent/volume/mirror/process"
)

// failingAfterHook has Pods whose after-copy hook fails.
type failingAfterHook struct{ freeze.Pods }

func (failingAfterHook) LockVolumes(context.Context, []string) (func(), error) {
	return func() {}, nil
}

func (failingAfterHook) VolumeHook(_ context.Context, _ []string, annotation string) (bool, error) {
	if annotation == storage.AnnotationAfterCopy {
		return true, errors.New("the tables are still locked")
	}
	return true, nil
}

func TestCutReportsFailedAfterCopyHook(t *testing.T) {
	t.Parallel()
	s := newIdleSupervisor(t)
	s.cfg.Hooks = func() freeze.Pods { return failingAfterHook{} }

	cut := &cut{request: process.Cut{ID: "a", Devices: []process.DeviceRef{{Volume: "v", Epoch: 1}}}}
	s.runCut(t.Context(), cut)

	if !strings.Contains(cut.outcome.Problem, "the tables are still locked") {
		t.Errorf("the outcome is %+v, want the hook's error", cut.outcome)
	}
}
