// Package open implements the open command, which signs a browser in to the dashboard.
package open

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"log/slog"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/protocol/websession"
)

func NewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name:     "open",
		Category: cmdutil.GroupInspect,
		Usage:    "open the dashboard in a browser",
		UsageText: `skein open                           open the dashboard
skein open --print                   print a link to the node and exit
skein open --no-browser --port 8373  serve it for an SSH tunnel`,
		Description: "Serves the dashboard on 127.0.0.1 until you press Ctrl-C. The browser gets your permissions, but not your token. " +
			"A link signs in one browser and expires after 5 minutes. The BROWSER environment variable selects the browser.",
		Flags: []cli.Flag{
			&cli.BoolFlag{Name: "print", Usage: "print an HTTPS link to the node and exit"},
			&cli.BoolFlag{Name: "no-browser", Usage: "print the local link without starting a browser"},
			&cli.IntFlag{Name: "port", Usage: "local `PORT` to listen on", DefaultText: "a free port"},
		},
		Action: s.Action(run),
	}
}

func run(s *cmdutil.Session, c *cli.Context) error {
	switch port := c.Int("port"); {
	case c.NArg() > 0:
		return clierr.Usage("skein open --help", "open takes no arguments")
	case port < 0 || port > 65535:
		return clierr.Usage("", "invalid port %d: expected 1 to 65535", port)
	case c.Bool("print") && c.IsSet("port"):
		return clierr.Usage("", "--port cannot be used with --print, which opens no local port")
	}
	target, err := client.ChooseTarget(c)
	if err != nil {
		return err
	}
	target.Switched = s.NoteSwitch
	transport, server, err := client.NewHTTPTransport(target)
	if err != nil {
		return err
	}
	if c.Bool("print") {
		return printLink(c.Context, s, transport, server)
	}
	if _, err := callSession(c.Context, transport, server(), http.MethodGet); err != nil {
		return err
	}
	return serve(c.Context, s, transport, c.Int("port"), !c.Bool("no-browser"))
}

// callSession sends a request to websession.PathSession and returns the response body.
func callSession(ctx context.Context, transport http.RoundTripper, server, method string) ([]byte, error) {
	limited, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	req, err := http.NewRequestWithContext(limited, method, websession.PathSession, http.NoBody)
	if err != nil {
		return nil, err
	}
	resp, err := transport.RoundTrip(req)
	var body []byte
	if err == nil {
		defer func() { _ = resp.Body.Close() }() // nothing left to read
		body, err = io.ReadAll(io.LimitReader(resp.Body, 4<<10))
	}
	switch {
	case ctx.Err() != nil:
		return nil, ctx.Err()
	case err != nil:
		return nil, client.Unreachable(server, err)
	case resp.StatusCode == http.StatusOK:
		return body, nil
	}
	failure := struct {
		Message string `json:"message"`
	}{}
	if json.Unmarshal(body, &failure) != nil {
		failure.Message = strings.TrimSpace(string(body))
	}
	out := &clierr.Failure{Message: textutil.Sanitize(failure.Message), Code: clierr.ExitFailed, Hint: `run "skein status" to see which nodes are down`}
	if resp.StatusCode == http.StatusUnauthorized {
		out.Code = clierr.ExitForbidden
		out.Hint = `an administrator can create a token with "skein token create"`
	}
	return nil, out
}

func printLink(ctx context.Context, s *cmdutil.Session, transport http.RoundTripper, server func() string) error {
	body, err := callSession(ctx, transport, server(), http.MethodPost)
	if err != nil {
		return err
	}
	var link websession.Link
	if err := json.Unmarshal(body, &link); err != nil {
		return fmt.Errorf("decode the link: %w", err)
	}
	if address, err := client.ServerAddress(server()); err == nil { // the advertised address may be private
		link.Address = address
	}
	fmt.Fprintln(s.Stdout, textutil.Sanitize("https://"+link.Address+link.Path))
	fmt.Fprintln(s.Stderr, "The link works once, for 5 minutes. The browser warns about the certificate unless it trusts the cluster's CA.")
	return nil
}

// serve runs the proxy until ctx is done.
func serve(ctx context.Context, s *cmdutil.Session, transport http.RoundTripper, port int, browser bool) error {
	l, err := new(net.ListenConfig).Listen(ctx, "tcp4", net.JoinHostPort("127.0.0.1", strconv.Itoa(port)))
	if err != nil {
		return clierr.Failed("choose another port with --port, or omit the flag", "%s", err)
	}
	gate := new(websession.Gate)
	mux := http.NewServeMux()
	mux.Handle(websession.PathBrowser, gate)
	mux.Handle("/{$}", http.RedirectHandler(websession.PathBrowser, http.StatusSeeOther))
	server := &http.Server{
		Handler: websession.LoopbackOnly(mux), ReadHeaderTimeout: 10 * time.Second, ErrorLog: slog.NewLogLogger(slog.DiscardHandler, slog.LevelDebug),
		BaseContext: func(net.Listener) context.Context { return ctx },
	}
	defer func() { _ = server.Close() }() // the command exits regardless
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(l) }()

	newLink := func() string { return "http://" + l.Addr().String() + gate.NewLink("", transport) }
	message := "Open this link within 5 minutes. It works once."
	if browser {
		if cleanUp, err := startBrowser(ctx, newLink()); err == nil {
			defer cleanUp()
			message = "Opening the dashboard. If no browser appears, open this link within 5 minutes."
		}
	}
	fmt.Fprintln(s.Stderr, message)
	fmt.Fprintln(s.Stdout, newLink())
	fmt.Fprintln(s.Stderr, "Press Ctrl-C to stop.")
	select {
	case <-ctx.Done():
		return ctx.Err()
	case err := <-failed:
		return err
	}
}
