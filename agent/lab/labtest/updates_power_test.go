//go:build lab

package labtest

import (
	"slices"
	"strings"
	"testing"
	"time"
)

// A trialCut is a step of a trial that lasts long enough for a real power cut. The simulation also
// cuts the power in the short steps.
type trialCut struct {
	name     string
	behavior string // of the new version
	status   string // a regular expression for the output of "skein status" during the step
	// unsaved is set before the snapshot. The shop does not sync its uploads, so any cut can lose some.
	unsaved bool
}

var trialCuts = []trialCut{
	{name: "stopping", behavior: "good", status: "stopping the services", unsaved: true},
	{name: "migrating", behavior: "good", status: "waiting for service migrate"},
	{name: "settling", behavior: "good", status: "the new version has started"},
	{name: "undoing", behavior: "answers-500", status: "returning to the earlier code and data"},
	{name: "recovering", behavior: "answers-500", status: `waiting for service web \(the front page`},
}

// writebackTime is how long the kernel may keep a write in memory.
const writebackTime = 40 * time.Second

func TestShopUpdateWithPowerCutsOfOnlyServer(t *testing.T) {
	s := openUpdatedShop(t, updatedShopOptions{nodes: 1, update: "off", delay: 3})
	s.cutEachStep(func() string { return "n1" })
}

func TestShopUpdateWithPowerCutsOfLeader(t *testing.T) {
	s := openUpdatedShop(t, updatedShopOptions{nodes: 3, update: "off", delay: 3})
	s.cutEachStep(s.awaitCluster)
}

func TestShopUpdateWithPowerCutsOfDatabase(t *testing.T) {
	s := openUpdatedShop(t, updatedShopOptions{nodes: 3, update: "off", delay: 3})
	node := func() string {
		return strings.TrimSpace(s.skein("get", "pods", "-n", "shop", "-l", "app=db", "-o", "jsonpath={.items[*].spec.nodeName}"))
	}
	s.cutEachStep(func() string {
		if node() == s.awaitCluster() {
			s.skein("volume", "move", "data", "-n", "shop", "--timeout", updateTimeout.String())
			s.awaitSteady()
		}
		return node()
	})
}

// cutEachStep starts its trials by hand, because an aborted update waits for the next window.
func (s *updatedShop) cutEachStep(victim func() string) {
	trial := []string{"apply", "-f", updatedFile, "--pull", "--trial", "--timeout", updateTimeout.String()}
	for i, cut := range trialCuts {
		node := victim()
		s.publish(2+i, cut.behavior)
		s.customer.measure("power cut of "+node+" while "+cut.name, func() { s.cutDuring(trial, cut, node) })

		s.expectVersion("1", "1")
		s.expectNoMail()
		if s.size > 1 {
			s.lab.lab("heal")
		}
		s.awaitSteady()
	}

	s.publish(9, "good")
	s.customer.measureHarmless("trial without a power cut", func() { s.show(trial...) })
	s.expectVersion("9", "1 9")
}

// cutDuring runs a trial, and cuts a node's power in one step. Only a single server gets it back.
func (s *updatedShop) cutDuring(trial []string, cut trialCut, node string) {
	if s.size > 1 {
		s.entry.Store(threeNodes[slices.IndexFunc(threeNodes, func(other string) bool { return other != node })])
	}

	var output strings.Builder
	cmd := s.command("skein", trial...)
	cmd.Stdout = &output
	cmd.Stderr = &output
	s.check(cmd.Start())
	defer func() { _ = cmd.Process.Kill() }() // it has normally exited

	s.awaitText(cut.status, "status")
	s.killUnpredicted("a trial has stopped the Pods", node)
	if cut.unsaved {
		s.customer.uploads.allowLoss(time.Now().Add(-writebackTime))
	}
	if s.size == 1 {
		s.lab.lab("heal")
	}

	err := cmd.Wait()
	s.Logf("$ skein apply --trial: %v\n%s", err, &output)
	if err == nil {
		s.Fatal("the trial has passed")
	}
	if cut.behavior == "good" {
		contains(s.lab, "status", s.try("status").out, "the trial of project shop was aborted")
	}
}
