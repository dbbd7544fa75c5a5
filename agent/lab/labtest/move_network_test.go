//go:build lab && hosts

package labtest

import (
	"slices"
	"strings"
	"testing"
)

// A server has every kind of network and port. Its table shows which client reaches which target, and
// which address the target sees. That table must not change as the server moves in, grows and moves back.
func TestMoveKeepsNetworkTable(t *testing.T) {
	s := startNetworkServer(t)
	inDocker := expand(dockerTable)
	inSkein := inDocker.with(differences)
	onThree := inSkein.withOtherNodes("h2", "h3")

	s.stage("Docker", func() {
		s.readDockerAddresses()
		s.expectTable(inDocker)
	})

	s.stage("the move", func() {
		s.cluster("up", "--package", testPackages("current"), "h1")
		s.neverMoreOpen(func() { s.run(0, moveInCommand) }, inDocker, inDocker.with(differencesDuringMove), inSkein)
		s.expectInSkein(networkProjects...)
		s.expectClusterTable(inSkein)
	})

	s.stage("one-off Pods", func() {
		probe := " -- probe 3s 200ms tcp/db:7001 tcp/" + neighborAddress + ":7001"
		s.run(0, "cd shop && skein run --rm -T api"+probe, ":7001 db 172.", ":7001 neighbor ")

		sealed := s.run(0, "cd books && skein run --rm -T ledger"+probe, ":7001 db 172.30.1.")
		if strings.Contains(sealed, ":7001 neighbor ") {
			s.Error("a one-off Pod has left its internal network")
		}
	})

	s.stage("a reboot", func() {
		s.neverMoreOpen(func() {
			s.reboot()
			s.awaitScript("docker ps && skein status --check")
		}, inSkein)
		s.expectClusterTable(inSkein)
	})

	s.stage("an update", func() {
		s.neverMoreOpen(s.updateProjects, inSkein)
		s.expectClusterTable(inSkein)
	})

	s.stage("three servers", func() {
		s.nodes = []string{"h1", "h2", "h3"}
		s.neverMoreOpen(s.growEncrypted, onThree)
		s.expectClusterTable(onThree)
	})

	s.stage("services on the new servers", func() {
		s.replaceElsewhere("front/proxy", "shop/web", "shop/db", "books/ledger")
		s.expectClusterTable(onThree.with(differencesElsewhere))
	})

	s.stage("the move back", func() {
		s.run(0, moveOutCommand)
		s.expectInDocker(networkProjects...)
		s.readDockerAddresses()
		s.expectTable(inDocker)
	})
}

// updateProjects replaces every container.
func (s *networkServer) updateProjects() {
	before := findReplicas()
	s.run(0, "echo "+strings.Join(networkProjects, " ")+` | xargs -n1 -P0 sh -ec 'cd $0; echo REVISION=2 >.env; skein apply'`)

	s.await(moveTimeout, "the old containers to exit", func() string {
		for service, pids := range findReplicas() {
			if slices.ContainsFunc(pids, func(pid string) bool { return slices.Contains(before[service], pid) }) {
				return service + " still runs"
			}
		}
		return ""
	})
}
