package composetest

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"
)

// Sections of a scenario's archive that are not project files.
const (
	scriptSection    = "script"
	recordingSection = "recorded from Docker"
)

// scenario is a Compose project, a script, and Docker's recorded behavior at each step of the
// script.
type scenario struct {
	name  string
	path  string
	steps []*step
	files []txtar.File // the project's files

	archive   *txtar.Archive // without the recording
	recording string
}

// step is one line of a script: "[try] COMMAND [WORD...][: TEXT]".
type step struct {
	line    string
	command string
	words   []string
	text    string
	mayFail bool

	docker     string      // the recorded observation
	difference *difference // nil if skein must agree with Docker
}

// difference is an intentional deviation from Docker at one step.
type difference struct {
	observation string
	row         string // a quotation from the section "Differences from Docker"
}

// want returns the observation that skein must produce.
func (s *step) want() string {
	if s.difference != nil {
		return s.difference.observation
	}
	return s.docker
}

func loadScenarios(t *testing.T) []*scenario {
	t.Helper()
	paths, err := filepath.Glob("testdata/*.txtar")
	if err != nil || len(paths) == 0 {
		t.Fatalf("no scenarios in testdata: %v", err)
	}
	var all []*scenario
	for _, path := range paths {
		s, err := loadScenario(path)
		if err != nil {
			t.Fatalf("%s: %v", path, err)
		}
		all = append(all, s)
	}
	return all
}

func loadScenario(path string) (*scenario, error) {
	archive, err := txtar.ParseFile(path)
	if err != nil {
		return nil, err
	}
	s := &scenario{
		name: strings.TrimSuffix(filepath.Base(path), ".txtar"), path: path,
		archive: &txtar.Archive{Comment: archive.Comment},
	}
	for _, file := range archive.Files {
		switch file.Name {
		case recordingSection:
			s.recording = string(file.Data)
			continue
		case scriptSection:
			if s.steps, err = parseScript(string(file.Data)); err != nil {
				return nil, err
			}
		default:
			s.files = append(s.files, file)
		}
		s.archive.Files = append(s.archive.Files, file)
	}
	if len(s.steps) == 0 {
		return nil, errors.New("the script is missing or empty")
	}
	return s, nil
}

func parseScript(script string) ([]*step, error) {
	var steps []*step
	for line := range strings.Lines(script) {
		line = strings.TrimSuffix(line, "\n")
		trimmed := strings.TrimSpace(line)
		switch {
		case trimmed == "" || trimmed[0] == '#':
		case line[0] != ' ':
			head, text, _ := strings.Cut(line, ": ")
			head, mayFail := strings.CutPrefix(head, "try ")
			words := strings.Fields(head)
			if len(words) == 0 {
				return nil, fmt.Errorf("%q: no command", line)
			}
			steps = append(steps, &step{line: line, command: words[0], words: words[1:], text: text, mayFail: mayFail})
		case len(steps) == 0:
			return nil, fmt.Errorf("%q: an indented line must follow a step", line)
		default:
			last := steps[len(steps)-1]
			if last.difference == nil {
				last.difference = &difference{}
			}
			key, value, _ := strings.Cut(trimmed, ">")
			value = strings.TrimPrefix(value, " ")
			switch key {
			case "skein":
				last.difference.observation += value + "\n"
			case "row":
				last.difference.row = value
			default:
				return nil, fmt.Errorf("%q: an indented line must start with skein> or row>", line)
			}
		}
	}
	return steps, nil
}

// checksum returns a hash of a transcript and of the steps and files that produced it. Comments and
// declared differences are omitted, so that they can be edited without recording on Docker again.
func (s *scenario) checksum(transcript string) string {
	h := sha256.New()
	for _, step := range s.steps {
		fmt.Fprintf(h, "%q\n", step.line)
	}
	for _, file := range s.files {
		fmt.Fprintf(h, "%q %q\n", file.Name, file.Data)
	}
	fmt.Fprint(h, transcript)
	return fmt.Sprintf("checksum %x", h.Sum(nil)[:8])
}

// saveRecording writes the observations of a run on Docker to the scenario's file.
func (s *scenario) saveRecording(version string, observations []string) error {
	var transcript strings.Builder
	fmt.Fprintln(&transcript, version)
	for i, step := range s.steps {
		fmt.Fprintln(&transcript, ">", step.line)
		for line := range strings.Lines(observations[i]) {
			transcript.WriteString("| " + line)
		}
	}
	s.recording = s.checksum(transcript.String()) + "\n" + transcript.String()
	archive := *s.archive
	archive.Files = append(slices.Clone(archive.Files), txtar.File{Name: recordingSection, Data: []byte(s.recording)})
	return os.WriteFile(s.path, txtar.Format(&archive), 0o644)
}

// readRecording sets the recorded observation of each step.
func (s *scenario) readRecording() error {
	checksum, transcript, _ := strings.Cut(s.recording, "\n")
	if checksum != s.checksum(transcript) {
		return fmt.Errorf("the recording is missing, outdated or edited: run \"make compose-test RUN=%s\"", s.name)
	}
	i := -1
	for line := range strings.Lines(transcript) {
		if strings.HasPrefix(line, "> ") {
			i++
			s.steps[i].docker = ""
		} else if observed, ok := strings.CutPrefix(line, "| "); ok {
			s.steps[i].docker += observed
		}
	}
	return nil
}

// documentedDifferences returns the section "Differences from Docker", as one line.
func documentedDifferences(t *testing.T) string {
	t.Helper()
	page, err := os.ReadFile("../../../docs/deploy/compose.md")
	if err != nil {
		t.Fatal(err)
	}
	_, section, _ := strings.Cut(string(page), "## Differences from Docker\n")
	section, _, _ = strings.Cut(section, "\n## ")
	return strings.Join(strings.Fields(section), " ")
}

func TestScenariosAreRecordedAndDifferencesDocumented(t *testing.T) {
	t.Parallel()
	documented := documentedDifferences(t)
	for _, s := range loadScenarios(t) {
		if err := s.readRecording(); err != nil {
			t.Errorf("%s: %v", s.path, err)
			continue
		}
		for _, step := range s.steps {
			d := step.difference
			switch {
			case d == nil:
			case d.observation == step.docker:
				t.Errorf("%s: %s: the declared difference equals Docker's observation", s.path, step.line)
			case d.row == "" || !strings.Contains(documented, d.row):
				t.Errorf("%s: %s: \"Differences from Docker\" in docs/deploy/compose.md does not contain %q", s.path, step.line, d.row)
			}
		}
	}
}
