package cli

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"strconv"
	"strings"
	"sync"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/compose"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func (s *session) editCommand() *cli.Command {
	return &cli.Command{
		Name:      "edit",
		Category:  groupChange,
		Usage:     "edit objects in an editor, and wait until they have converged",
		ArgsUsage: "KIND NAME… | KIND/NAME…",
		UsageText: `skein edit deploy/web
EDITOR='code --wait' skein edit svc web`,
		Description: "The editor is KUBE_EDITOR, VISUAL or EDITOR, by default vi (notepad on Windows). Only the fields that you change are written, so changes that others make meanwhile stay. If the cluster refuses the text, the editor opens again with the reason at the top; a text that is then left unchanged is kept in its file.",
		Flags:       waitFlags(),
		Action:      s.editObjects,
	}
}

func (s *session) editObjects(c *cli.Context) error {
	to, err := s.targets(c, c.Args().Slice())
	if err != nil {
		return err
	}
	var changed []*skeinv1.Applied
	for _, ref := range to.refs {
		response, err := s.editOne(c.Context, to.cluster, ref)
		if err != nil {
			return err
		}
		if response == nil {
			fmt.Fprintf(s.stderr, "%s: nothing was changed\n", clean(shown(ref)))
			continue
		}
		fmt.Fprintf(s.stdout, "%s edited\n", clean(shown(response.GetApplied().GetObject())))
		changed = append(changed, s.patched(c, response)...)
	}
	return to.wait.all(c.Context, changed, false)
}

// editOne lets the person change an object until the cluster takes it. It returns nil
// where they changed nothing.
func (s *session) editOne(ctx context.Context, cluster *cluster, ref *skeinv1.ObjectRef) (*skeinv1.PatchResponse, error) {
	answer, err := cluster.Get(ctx, &skeinv1.GetRequest{
		Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName(), Format: skeinv1.Format_FORMAT_YAML,
	})
	if err != nil {
		return nil, err
	}
	file, err := os.CreateTemp("", "skein-edit-*.yaml") // readable by its owner alone
	if err != nil {
		return nil, fmt.Errorf("make a file to edit: %w", err)
	}
	defer file.Close()
	before := answer.GetDocument()
	text := before
	var refused error
	for {
		shown := append(remarks(ref, refused), text...)
		edited, err := s.openEditor(ctx, file.Name(), shown)
		if err != nil {
			if left, _ := os.ReadFile(file.Name()); refused == nil && bytes.Equal(left, shown) {
				return nil, errors.Join(err, os.Remove(file.Name()))
			}
			return nil, keptIn(file.Name(), err)
		}
		edited = withoutRemarks(edited)
		switch {
		case len(bytes.TrimSpace(edited)) == 0 || bytes.Equal(edited, before):
			return nil, os.Remove(file.Name())
		case refused != nil && bytes.Equal(edited, text): // the person gives up
			return nil, keptIn(file.Name(), refused)
		}
		text = edited
		response, err := cluster.Patch(ctx, &skeinv1.PatchRequest{Object: ref, Edit: &skeinv1.Edit{Before: before, After: text, Filename: editedText}})
		if err == nil {
			return response, os.Remove(file.Name())
		}
		var answer *connect.Error
		if !errors.As(err, &answer) || answer.Code() != connect.CodeInvalidArgument {
			return nil, keptIn(file.Name(), err)
		}
		refused = err
	}
}

// keptIn is why a text was not taken, and where it is.
func keptIn(file string, err error) error {
	f := *explain(err)
	f.message = linesBelow(f.message, 0)
	f.hint = "your text is kept: skein apply -f " + file
	return &f
}

// remark begins the lines that we write above the text.
const remark = "#:"

// remarks say what the person can do, and why the text came back.
func remarks(ref *skeinv1.ObjectRef, refused error) []byte {
	lines := []string{"Edit " + shown(ref) + " below. Lines that begin so are not part of it; an empty file changes nothing."}
	if refused != nil {
		f := explain(refused)
		lines = append(lines, "", "It was refused:")
		lines = append(lines, strings.Split(f.message, "\n")...)
		if f.hint != "" {
			lines = append(lines, "hint: "+f.hint)
		}
		lines = append(lines, "Leave it as it is to give up: the text is kept.")
	}
	for i, line := range lines {
		lines[i] = strings.TrimRight(remark+" "+clean(linesBelow(line, len(lines))), " ") + "\n"
	}
	return []byte(strings.Join(lines, ""))
}

// editedText stands for the name of the text in what the server says of its lines.
const editedText = "text"

var editedLine = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^` + editedText + `:(\d+): `) })

// linesBelow counts the lines of the text from the first one of its file.
func linesBelow(message string, remarks int) string {
	return editedLine().ReplaceAllStringFunc(message, func(found string) string {
		line, _ := strconv.Atoi(editedLine().FindStringSubmatch(found)[1])
		return fmt.Sprintf("line %d: ", line+remarks)
	})
}

func withoutRemarks(text []byte) []byte {
	var out bytes.Buffer
	for line := range bytes.Lines(text) {
		if !bytes.HasPrefix(line, []byte(remark)) {
			out.Write(line)
		}
	}
	return out.Bytes()
}

// openEditor shows a text to the person and returns what they leave.
func (s *session) openEditor(ctx context.Context, file string, text []byte) ([]byte, error) {
	if err := os.WriteFile(file, text, 0o600); err != nil {
		return nil, fmt.Errorf("write the text to edit: %w", err)
	}
	words := editor()
	command := exec.CommandContext(ctx, "sh", "-c", words+` "$@"`, words, file) //nolint:gosec // it is the person's own, with its quotes and flags
	if runtime.GOOS == "windows" {
		fields := strings.Fields(words)
		command = exec.CommandContext(ctx, fields[0], append(fields[1:], file)...) //nolint:gosec // likewise
	}
	command.Stdin, command.Stdout, command.Stderr = s.stdin, s.outFile, s.errFile
	if err := command.Run(); err != nil {
		return nil, failed("choose another: EDITOR=nano skein edit …", "the editor %q did not end well: %s", words, err)
	}
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, unreadable(err)
	}
	return compose.ToUTF8(data), nil
}

// editor is the command line of the person's editor.
func editor() string {
	for _, name := range []string{"KUBE_EDITOR", "VISUAL", "EDITOR"} {
		if words := strings.TrimSpace(os.Getenv(name)); words != "" {
			return words
		}
	}
	if runtime.GOOS == "windows" {
		return "notepad"
	}
	return "vi"
}
