package agent

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// nightlyGuarantees lists the tests of the guarantees that the gate does not check. A guarantee
// about data, fencing or access does not belong here.
var nightlyGuarantees = []string{
	"agent/agenttest:TestNoStaleEndpointsAfterLongDowntime",
	"agent/lab/labtest:TestClusterSurvivesRenumbering",
	"agent/lab/labtest:TestDeploymentSpreadsEvenly",
	"agent/lab/labtest:TestNoResourceLeaksAfterChurn",
	"agent/lab/labtest:TestPodNetworkSurvivesAgentCrashes",
	"agent/lab/labtest:TestRealPrograms",
	"agent/lab/labtest:TestRunAttachesAndRemovesPod",
	"agent/lab/labtest:TestServiceSurvivesDegradedLinks",
	"agent/lab/labtest:TestUnschedulablePodIsReported",
}

// nightlyTag matches the build constraint of a file that "make test" does not compile.
var nightlyTag = regexp.MustCompile(`(?m)^//go:build (.* )?(long|lab|browser)\b`)

func TestGuaranteesAreCheckedInGate(t *testing.T) {
	t.Parallel()
	skipUnderRaceDetector(t)
	smoke := strings.Split(readText(t, "lab/labtest/smoke.txt"), "\n")
	gate := map[string][]string{"agent/lab/labtest": smoke} // test names by directory
	inGate := func(reference []string) bool {
		dir, name := reference[1], reference[2]
		if gate[dir] == nil {
			gate[dir] = gateTests(t, dir)
		}
		return slices.Contains(gate[dir], name)
	}
	exempt := func(reference []string) bool {
		return slices.Contains(nightlyGuarantees, reference[1]+":"+reference[2])
	}
	tables := readText(t, "../docs/reference/guarantee-tests.md") + readText(t, "../docs/reference/threats.md")
	for row := range strings.Lines(tables) {
		references := testReference.FindAllStringSubmatch(row, -1)
		if !strings.HasPrefix(row, "|") || len(references) == 0 {
			continue
		}
		if !slices.ContainsFunc(references, inGate) && !slices.ContainsFunc(references, exempt) {
			t.Errorf("the gate runs no test of this guarantee:\n%s", row)
		}
	}
	labTests := declaredTests(t, "agent/lab/labtest")
	for _, name := range smoke {
		if strings.HasPrefix(name, "Test") && !slices.Contains(labTests, name) {
			t.Errorf("smoke.txt lists %s, which does not exist", name)
		}
	}
}

// gateTests returns the tests in a directory that "make test" runs.
func gateTests(t *testing.T, dir string) []string {
	t.Helper()
	files, err := filepath.Glob(filepath.Join("..", dir, "*_test.go"))
	if err != nil {
		t.Fatal(err)
	}
	var names []string
	for _, file := range files {
		if text := readText(t, file); !nightlyTag.MatchString(text) {
			for _, m := range testDeclaration.FindAllStringSubmatch(text, -1) {
				names = append(names, m[1])
			}
		}
	}
	return names
}
