package router

import (
	"encoding/json"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/client"
	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/cli/internal/wait"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// certificate holds the fields of a TLSCertificate that the commands use.
type certificate struct {
	Spec   struct{ Unused bool }
	Status struct {
		CA, Serial, RenewRequest, Error, Postponed string
		Ordering                                   bool
		NotAfter, NextAttempt                      time.Time
	}
}

// certificateRef returns a reference to the TLSCertificate for a host. In the object's name, an
// underscore stands for "*".
func certificateRef(host string) *skeinv1.ObjectRef {
	return &skeinv1.ObjectRef{Kind: "tlscertificate", Name: strings.Replace(host, "*", "_", 1)}
}

func caCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "ca", Usage: "print the certificate of the cluster's local CA",
		UsageText: `skein router ca >skein-ca.crt
curl --cacert skein-ca.crt https://wiki.internal/`,
		Description: "The local CA issues the certificates for private names, for \"--tls local\", and for all " +
			"names in a lab. It is not the CA that secures the cluster's API.",
		Action: s.Action(runCA),
	}
}

func runCA(s *cmdutil.Session, c *cli.Context) error {
	if c.Args().Present() {
		return clierr.UnexpectedArg(c, c.Args().First())
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	var fallback certificate // the default certificate is always from the local CA
	if _, err := read(c, cluster, certificateRef("*"), &fallback); err != nil {
		return err
	}
	if fallback.Status.CA == "" {
		return clierr.Failed("skein expose deploy/NAME --host HOST", "the local CA does not exist yet; it is created with the first Ingress")
	}
	_, err = io.WriteString(s.Stdout, textutil.Sanitize(fallback.Status.CA))
	return err
}

func renewCommand(s *cmdutil.Session) *cli.Command {
	return &cli.Command{
		Name: "renew", ArgsUsage: "HOST", Usage: "request a new certificate for a host and wait until it is issued",
		UsageText: "skein router renew shop.example.com",
		Description: "Certificates are renewed automatically. Use this command to retry a failed certificate " +
			"order after you fix the cause, or to replace a certificate's key. The certificate " +
			"authority's rate limits still apply.",
		Flags:  cmdutil.WaitFlags(),
		Action: s.Action(runRenew),
	}
}

// renewPoll is the interval at which "router renew" polls the status of a certificate order.
const renewPoll = 200 * time.Millisecond

func runRenew(s *cmdutil.Session, c *cli.Context) error {
	switch {
	case !c.Args().Present():
		return clierr.MissingArg(c, "a host")
	case c.NArg() > 1:
		return clierr.UnexpectedArg(c, c.Args().Get(1))
	}
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	w, err := wait.New(s, c, cluster)
	if err != nil {
		return err
	}
	host := hostName(c.Args().First())
	ref := certificateRef(host)
	var before certificate
	if exists, err := read(c, cluster, ref, &before); err != nil {
		return err
	} else if !exists || before.Spec.Unused {
		return clierr.Failed(`run "skein get cert" to list the hosts; to replace your own certificate, update its Secret`,
			"no Ingress requests an automatic certificate for %s", host)
	}
	request := s.Now().UTC().Format(time.RFC3339Nano)
	patch, err := json.Marshal(map[string]any{"metadata": map[string]any{"annotations": map[string]string{"skein.dev/renew": request}}})
	if err != nil {
		return fmt.Errorf("encode patch: %w", err)
	}
	if _, err := cluster.Patch(c.Context, &skeinv1.PatchRequest{Object: ref, MergePatch: patch}); err != nil {
		return err
	}
	if w.Disabled {
		s.PrintResult(c, ref, "renewal requested")
		return nil
	}
	hint := "skein explain " + textutil.ShellQuote("cert/"+ref.GetName())
	for deadline := s.Now().Add(w.Timeout); s.Now().Before(deadline); {
		var current certificate
		if _, err := read(c, cluster, ref, &current); err != nil && !client.IsTransient(err) {
			return err
		}
		switch status := current.Status; {
		case status.Serial != "" && status.Serial != before.Status.Serial:
			s.PrintResult(c, ref, "renewed; valid until "+status.NotAfter.UTC().Format(time.DateOnly))
			return nil
		case status.RenewRequest != request || status.Ordering:
		case status.Postponed != "":
			return clierr.Failed(hint, "the certificate order for %s is postponed until %s UTC: %s", host, status.NextAttempt.UTC().Format(time.DateTime), status.Postponed)
		case status.Error != "":
			return clierr.Failed(hint, "the certificate order for %s failed: %s", host, status.Error)
		}
		if !client.Sleep(c.Context, renewPoll) {
			return c.Context.Err()
		}
	}
	return &clierr.Failure{Message: "timed out waiting for the certificate; the order continues in the background", Hint: hint, Code: clierr.ExitNotConverged}
}
