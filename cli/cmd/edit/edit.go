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
		Category:  cmdutil.GroupManage,
		Usage:     "edit objects in a text editor and wait until they are ready",
		ArgsUsage: "KIND NAME… | KIND/NAME…",
		UsageText: `skein edit deploy/web
EDITOR='code --wait' skein edit svc web`,
		Description: "The editor is taken from KUBE_EDITOR, VISUAL or EDITOR, and defaults to vi (notepad on " +
			"Windows). Concurrent changes to other fields are preserved. If the cluster rejects your " +
			"edit, the editor reopens with the error at the top. To cancel, exit without further " +
			"changes; your edit is kept in a temporary file.",
		Flags:  cmdutil.WaitFlags(),
		Action: s.Action(editObjects),
	}
}

func editObjects(s *cmdutil.Session, c *cli.Context) error {
	targets, err := target.Resolve(s, c, c.Args().Slice())
	if err != nil {
		return err
	}
	var changed []*skeinv1.Applied
	for _, ref := range targets.Refs {
		response, err := editOne(c.Context, s, targets.Cluster, ref)
		if err != nil {
			return err
		}
		if response == nil {
			fmt.Fprintf(s.Stderr, "%s: nothing was changed\n", textutil.Sanitize(resource.FormatRef(ref)))
			continue
		}
		fmt.Fprintf(s.Text(), "%s edited\n", textutil.Sanitize(resource.FormatRef(response.GetApplied().GetObject())))
		changed = append(changed, patch.Affected(s, c, response)...)
	}
	return targets.Wait.All(c.Context, changed, false)
}

// editOne reopens the editor until the cluster accepts the edit. It returns nil if the user changed
// nothing.
func editOne(ctx context.Context, s *cmdutil.Session, cluster *client.Cluster, ref *skeinv1.ObjectRef) (*skeinv1.PatchResponse, error) {
	answer, err := cluster.Get(ctx, &skeinv1.GetRequest{
		Kind: ref.GetKind(), Namespace: ref.GetNamespace(), Name: ref.GetName(), Format: skeinv1.Format_FORMAT_YAML,
	})
	if err != nil {
		return nil, err
	}
	file, err := os.CreateTemp("", "skein-edit-*.yaml") // readable only by its owner
	if err != nil {
		return nil, fmt.Errorf("create temporary file: %w", err)
	}
	defer file.Close()
	before := answer.GetDocument()
	text := before
	var rejected error
	for {
		shown := append(header(ref, rejected), text...)
		edited, err := openEditor(ctx, s, file.Name(), shown)
		if err != nil {
			if current, _ := os.ReadFile(file.Name()); rejected == nil && bytes.Equal(current, shown) {
				return nil, errors.Join(err, os.Remove(file.Name()))
			}
			return nil, withSavedFileHint(file.Name(), err)
		}
		edited = stripHeader(edited)
		switch {
		case len(bytes.TrimSpace(edited)) == 0 || bytes.Equal(edited, before):
			return nil, os.Remove(file.Name())
		case rejected != nil && bytes.Equal(edited, text): // the user gave up
			return nil, withSavedFileHint(file.Name(), rejected)
		}
		text = edited
		response, err := cluster.Patch(ctx, &skeinv1.PatchRequest{Object: ref, Edit: &skeinv1.Edit{Before: before, After: text, Filename: editedText}})
		if err == nil {
			return response, os.Remove(file.Name())
		}
		var answer *connect.Error
		if !errors.As(err, &answer) || answer.Code() != connect.CodeInvalidArgument {
			return nil, withSavedFileHint(file.Name(), err)
		}
		rejected = err
	}
}

// withSavedFileHint returns err with a hint that points to the file containing the user's edit.
func withSavedFileHint(file string, err error) error {
	f := *clierr.From(err)
	f.Message = offsetLineNumber(f.Message, 0)
	f.Hint = "your edit was saved: skein apply -f " + file
	return &f
}

// headerPrefix starts each line of the header that is inserted above the object.
const headerPrefix = "#:"

// header returns the instructions for the user, and the reason if the last edit was rejected.
func header(ref *skeinv1.ObjectRef, rejected error) []byte {
	lines := []string{"Edit " + resource.FormatRef(ref) + ` below. Lines starting with "#:" are ignored; an empty file cancels the edit.`}
	if rejected != nil {
		f := clierr.From(rejected)
		lines = append(lines, "", "The edit was rejected:")
		lines = append(lines, strings.Split(f.Message, "\n")...)
		if f.Hint != "" {
			lines = append(lines, "hint: "+f.Hint)
		}
		lines = append(lines, "To cancel, exit without further changes. This file will be kept.")
	}
	for i, line := range lines {
		lines[i] = strings.TrimRight(headerPrefix+" "+textutil.Sanitize(offsetLineNumber(line, len(lines))), " ") + "\n"
	}
	return []byte(strings.Join(lines, ""))
}

// editedText is the file name that the server uses in errors about the edited text.
const editedText = "text"

var editedLine = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^` + editedText + `:(\d+): `) })

// offsetLineNumber shifts the line number in message by the length of the header, so that it
// matches the file.
func offsetLineNumber(message string, headerLines int) string {
	return editedLine().ReplaceAllStringFunc(message, func(found string) string {
		line, _ := strconv.Atoi(editedLine().FindStringSubmatch(found)[1])
		return fmt.Sprintf("line %d: ", line+headerLines)
	})
}

func stripHeader(text []byte) []byte {
	var out bytes.Buffer
	for line := range bytes.Lines(text) {
		if !bytes.HasPrefix(line, []byte(headerPrefix)) {
			out.Write(line)
		}
	}
	return out.Bytes()
}

// openEditor opens text in the user's editor and returns the result.
func openEditor(ctx context.Context, s *cmdutil.Session, file string, text []byte) ([]byte, error) {
	if err := os.WriteFile(file, text, 0o600); err != nil {
		return nil, fmt.Errorf("write temporary file: %w", err)
	}
	cmdline := editor()
	command := exec.CommandContext(ctx, "sh", "-c", cmdline+` "$@"`, cmdline, file)
	if runtime.GOOS == "windows" {
		fields := strings.Fields(cmdline)
		command = exec.CommandContext(ctx, fields[0], append(fields[1:], file)...)
	}
	command.Stdin = s.Stdin
	command.Stdout = s.OutFile
	command.Stderr = s.ErrFile
	if err := command.Run(); err != nil {
		return nil, clierr.Failed("try another editor: EDITOR=nano skein edit …", "editor %q failed: %s", cmdline, err)
	}
	data, err := os.ReadFile(file)
	if err != nil {
		return nil, clierr.Unreadable(err)
	}
	return textutil.Decode(data), nil
}

// editor returns the command line of the user's editor.
func editor() string {
	for _, name := range []string{"KUBE_EDITOR", "VISUAL", "EDITOR"} {
		if cmdline := strings.TrimSpace(os.Getenv(name)); cmdline != "" {
			return cmdline
		}
	}
	if runtime.GOOS == "windows" {
		return "notepad"
	}
	return "vi"
}
