//go:build kernel && long

package runc

import "testing"

func TestKilledAtEveryStartStepWithUserNamespace(t *testing.T) {
	if runUnderShim(t) || !supportsUsers(t) {
		return
	}
	killedAt(t, roleUsers, "users", "spec", "output", "mapped", "root", "message", "volumes", "bundle", "run", "process")
}

func TestKilledAtRandomTimesLong(t *testing.T) {
	if runUnderShim(t) {
		return
	}
	killedAtRandom(t, 30)
}
