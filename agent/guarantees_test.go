package agent

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// releaseGuarantees lists the tests of the guarantees that are checked before a release, but not in
// the gate. A guarantee about data, fencing or access does not belong here.
var releaseGuarantees = []string{
	"agent/lab/labtest:TestClusterSurvivesRenumbering",
	"agent/lab/labtest:TestDeploymentSpreadsEvenly",
	"agent/lab/labtest:TestNoResourceLeaksAfterChurn",
	"agent/lab/labtest:TestPodNetworkSurvivesAgentCrashes",
	"agent/lab/labtest:TestRealPrograms",
	"agent/lab/labtest:TestRunAttachesAndRemovesPod",
	"agent/lab/labtest:TestServiceSurvivesDegradedLinks",
	"agent/lab/labtest:TestUnschedulablePodIsReported",
}

// laterTierTag matches the build constraint of a file that "make test" does not compile.
var laterTierTag = regexp.MustCompile(`(?m)^//go:build (.* )?(long|lab|browser)\b`)

func TestGuaranteesAreCheckedInGate(t *testing.T) {
	t.Parallel()
	skipUnderRaceDetector(t)
	smoke := listedLabTests(t, "smoke.txt")
	gate := map[string][]string{"agent/lab/labtest": smoke} // test names by directory
	inGate := func(reference []string) bool {
		dir, name := reference[1], reference[2]
		if gate[dir] == nil {
			gate[dir] = gateTests(t, dir)
		}
		return slices.Contains(gate[dir], name)
	}
	exempt := func(reference []string) bool {
		return slices.Contains(releaseGuarantees, reference[1]+":"+reference[2])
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
}

func TestRemainingGuaranteesAreCheckedBeforeRelease(t *testing.T) {
	t.Parallel()
	listed := listedLabTests(t, "release.txt")
	for _, reference := range releaseGuarantees {
		if !slices.Contains(listed, strings.TrimPrefix(reference, "agent/lab/labtest:")) {
			t.Errorf("release.txt does not list %s", reference)
		}
	}
}

func TestLabTestsThatRunAloneExist(t *testing.T) {
	t.Parallel()
	if len(listedLabTests(t, "alone.txt")) == 0 {
		t.Error("alone.txt lists no test")
	}
}

// listedLabTests returns the lab tests that a list selects. It reports lines that select none.
func listedLabTests(t *testing.T, list string) []string {
	t.Helper()
	declared := declaredTests(t, "agent/lab/labtest")

	var listed []string
	for line := range strings.SplitSeq(readText(t, "lab/labtest/"+list), "\n") {
		if line == "" || strings.HasPrefix(line, "#") {
			continue
		}

		pattern := regexp.MustCompile("^(" + line + ")$")
		before := len(listed)
		for _, name := range declared {
			if pattern.MatchString(name) {
				listed = append(listed, name)
			}
		}
		if len(listed) == before {
			t.Errorf("%s lists %s, which matches no test", list, line)
		}
	}
	return listed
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
		if text := readText(t, file); !laterTierTag.MatchString(text) {
			for _, m := range testDeclaration.FindAllStringSubmatch(text, -1) {
				names = append(names, m[1])
			}
		}
	}
	return names
}
