//go:build lab && hosts

package labtest

import (
	"fmt"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"

	"github.com/skein-dev/skein/agent/object/release"
)

// The Compose file has no setting for trials, and no health check.
func TestRehearsalOfGitea(t *testing.T) {
	f := openForge(t)

	f.publish(newGitea, "destroys")
	f.customer.measureHarmless("a version destroys the data", func() {
		finish := f.startDoomedTrial()
		finish(applyUndone, "has destroyed the data", "no acknowledged write was lost")
	})
	f.awaitVersion(oldGitea)

	f.publish(newGitea, "moves-config")
	f.customer.measureHarmless("a version shows its installer", func() {
		finish := f.startDoomedTrial()
		finish(applyUndone, "Forge", "Installation")
	})
	f.awaitVersion(oldGitea)

	f.publish(newGitea, "good")
	f.customer.measureHarmless("a good version", func() {
		finish := f.startTrial()
		finish(applyPassed, "the trial passed")
	})
	f.awaitVersion(newGitea)
	f.expectHostFile(f.data+"/gitea/starts", "1 1 1 4")
}

func TestRehearsalOfGiteaWithPowerCuts(t *testing.T) {
	f := openForge(t, "-f", forgeFiles+"power.yaml")
	const restarted = "restarted during the trial"

	for _, cut := range []struct {
		phase    release.TrialPhase
		behavior string
		start    func() finishFunc
		code     int
		output   string
	}{
		{release.TrialPreparing, "destroys", f.startTrial, applyUndone, "has destroyed the data"},
		{release.TrialHolding, "destroys", f.startTrial, applyFailed, restarted},
		{release.TrialStopping, "destroys", f.startTrial, applyFailed, restarted},
		{release.TrialClosing, "destroys", f.startTrial, applyFailed, restarted},
		{release.TrialSaving, "destroys", f.startTrial, applyFailed, restarted},
		{release.TrialStarting, "destroys-and-hangs", f.startDoomedTrial, applyUndone, restarted},
		{release.TrialUndoing, "destroys", f.startDoomedTrial, applyUndone, "with its data"},
		{release.TrialRecovering, "destroys", f.startDoomedTrial, applyUndone, "with its data"},
		{release.TrialResetting, "good", f.startDoomedTrial, applyUndone, restarted},
		{release.TrialRepeating, "good", f.startTrial, applyPassed, "the trial passed"},
	} {
		f.awaitVersion(oldGitea)
		f.publish(newGitea, cut.behavior)
		f.customer.measure("power cut while "+string(cut.phase), func() {
			finish := cut.start()
			f.cutPowerIn(cut.phase)
			finish(cut.code, cut.output)
		})
	}
	f.awaitVersion(newGitea)
}

// cutPowerIn restarts the server during a phase of the running trial.
func (f *forge) cutPowerIn(phase release.TrialPhase) {
	f.Helper()
	text, err := os.ReadFile(filepath.Join(f.dir, "n1", "data", "keeper", "agent.pid"))
	f.check(err)
	agent, err := strconv.Atoi(strings.TrimSpace(string(text)))
	f.check(err)

	f.awaitPhase("forge", phase)
	switch phase {
	case release.TrialStarting:
		f.awaitServiceLog("forge", "gitea", "has destroyed the data")
	case release.TrialRepeating:
		f.pollFast("the new version writes to the real directory", func() bool {
			starts, err := os.ReadFile(f.data + "/gitea/starts")
			return err == nil && strings.HasSuffix(string(starts), fmt.Sprintln(f.published))
		})
	}

	f.check(syscall.Kill(agent, syscall.SIGSTOP)) // a short phase would end before "lab kill" has started
	f.killUnpredicted("a trial is running", "n1")
	f.lab.lab("heal")
}
