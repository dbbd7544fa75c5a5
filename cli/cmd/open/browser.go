package open

import (
	"context"
	"errors"
	"fmt"
	"html"
	"os"
	"os/exec"
	"runtime"
	"strings"
	"time"
)

// redirectLifetime is how long a browser has to read the file that holds its link.
const redirectLifetime = time.Minute

// startBrowser opens link in the user's browser. The caller must call cleanUp before it exits.
//
// Other users can read a command line, so the browser gets a private file that redirects to the
// link. The file is in the home directory and not hidden, because a browser that is installed as a
// snap can read no other.
func startBrowser(ctx context.Context, link string) (cleanUp func(), err error) {
	command := browserCommand()
	if command == nil {
		return nil, errors.New("there is no display")
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return nil, err
	}
	f, err := os.CreateTemp(home, "skein-open-*.html")
	if err != nil {
		return nil, err
	}
	cleanUp = func() { _ = os.Remove(f.Name()) } // the link expires regardless
	_, err = fmt.Fprintf(f, `<!doctype html><title>skein</title><meta http-equiv="refresh" content="0;url=%s">`, html.EscapeString(link))
	// The browser outlives this command.
	cmd := exec.CommandContext(context.WithoutCancel(ctx), command[0], append(command[1:], f.Name())...)
	detach(cmd)
	if err = errors.Join(err, f.Close()); err == nil {
		err = cmd.Start()
	}
	if err != nil {
		cleanUp()
		return nil, err
	}
	go func() { _ = cmd.Wait() }() // if it fails, the user has the printed link
	time.AfterFunc(redirectLifetime, cleanUp)
	return cleanUp, nil
}

// browserCommand returns the command that opens a file, or nil if there is no display.
func browserCommand() []string {
	switch chosen := strings.Fields(os.Getenv("BROWSER")); {
	case len(chosen) > 0:
		return chosen
	case runtime.GOOS == "darwin":
		return []string{"open"}
	case runtime.GOOS == "windows":
		return []string{"rundll32", "url.dll,FileProtocolHandler"}
	case os.Getenv("DISPLAY") != "" || os.Getenv("WAYLAND_DISPLAY") != "":
		return []string{"xdg-open"}
	}
	return nil
}
