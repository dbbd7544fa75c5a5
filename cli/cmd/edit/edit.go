// Package edit implements the edit, patch, label and annotate commands.
package edit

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
	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/patch"
	"github.com/skein-dev/skein/cli/internal/resource"
	"github.com/skein-dev/skein/cli/internal/target"
	"github.com/skein-dev/skein/cli/internal/textutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:      "edit",
		Category:  cmdutil.GroupChange,
		Usage:     "edit objects in an editor, and wait until they have converged",
		ArgsUsage: "KIND NAME… | KIND/NAME…",
		UsageText: `skein edit deploy/web
EDITOR='code --wait' skein edit svc web`,
		Description: "The editor is KUBE_EDITOR, VISUAL or EDITOR, by default vi (notepad on Windows). Only the fields that you change are written, so changes that others make meanwhile stay. If the cluster refuses the text, the editor opens again with the reason at the top; a text that is then left unchanged is kept in its file.",
		Flags:       cmdutil.WaitFlags(),
		Action:      s.Action(editObjects),
	}
}

func editObjects(s *cmdutil.Session, c *cli.Context) error {
	to, err := target.Resolve(s, c, c.Args().Slice())
	if err != nil {
		return err
	}
	var changed []*skeinv1.Applied
	for _, ref := range to.Refs {
		response, err := editOne(c.Context, s, to.Cluster, ref)
		if err != nil {
			return err
		}
		if response == nil {
			fmt.Fprintf(s.Stderr, "%s: nothing was changed\n", textutil.Sanitize(resource.FormatRef(ref)))
			continue
		}
		fmt.Fprintf(s.Stdout, "%s edited\n", textutil.Sanitize(resource.FormatRef(response.GetApplied().GetObject())))
		changed = append(changed, patch.Affected(s, c, response)...)
	}
	return to.Wait.All(c.Context, changed, false)
}

// editOne lets the person change an object until the cluster takes it. It returns nil
// where they changed nothing.
func editOne(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, ref *skeinv1.ObjectRef) (*skeinv1.PatchResponse, error) {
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
		edited, err := openEditor(ctx, s, file.Name(), shown)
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
	f := *clierr.From(err)
	f.Message = linesBelow(f.Message, 0)
	f.Hint = "your text is kept: skein apply -f " + file
	return &f
}

// remark begins the lines that we write above the text.
const remark = "#:"

// remarks say what the person can do, and why the text came back.
func remarks(ref *skeinv1.ObjectRef, refused error) []byte {
	lines := []string{"Edit " + resource.FormatRef(ref) + " below. Lines that begin so are not part of it; an empty file changes nothing."}
	if refused != nil {
		f := clierr.From(refused)
		lines = append(lines, "", "It was refused:")
		lines = append(lines, strings.Split(f.Message, "\n")...)
		if f.Hint != "" {
			lines = append(lines, "hint: "+f.Hint)
		}
		lines = append(lines, "Leave it as it is to give up: the text is kept.")
	}
	for i, line := range lines {
		lines[i] = strings.TrimRight(remark+" "+textutil.Sanitize(linesBelow(line, len(lines))), " ") + "\n"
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
func openEditor(ctx context.Context, s *cmdutil.Session, file string, text []byte) ([]byte, error) {
	if err := os.WriteFile(file, text, 0o600); err != nil {
		return nil, fmt.Errorf("write the text to edit: %w", err)
	}
	words := editor()
	command := exec.CommandContext(ctx, "sh", "-c", words+` "$@"`, words, file) //nolint:gosec // it is the person's own, with its quotes and flags
	if runtime.GOOS == "windows" {
		fields := strings.Fields(words)
		command = exec.CommandContext(ctx, fields[0], append(fields[1:], file)...) //nolint:gosec // likewise
	}
	command.Stdin, command.Stdout, command.Stderr = s.Stdin, s.OutFile, s.ErrFile
	if err := command.Run(); err != nil {
		return nil, clierr.Failed("choose another: EDITOR=nano skein edit …", "the editor %q did not end well: %s", words, err)
	}
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, clierr.Unreadable(err)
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
