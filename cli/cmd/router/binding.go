package router

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"strings"

	"connectrpc.com/connect/v2"
	"github.com/urfave/cli/v2"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/cmdutil"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

const (
	flagKeyID   = "acme-eab-key-id"
	flagKeyFile = "acme-eab-key-file"

	systemNamespace = "skein-system"
	// bindingSecret has the prefix of the router's keys, so Pods never receive it.
	bindingSecret = "router.acme-eab"
	maxHMACKey    = 1024
)

// parseBinding returns the value of spec.acme.externalAccountBinding for a merge patch, and the
// HMAC key. Both are zero if the flags remove the binding.
func parseBinding(s *cmdutil.Session, c *cli.Context) (binding any, key string, err error) {
	id, file := c.String(flagKeyID), c.String(flagKeyFile)
	if id == "" && file == "" {
		return nil, "", nil
	}
	if id == "" || file == "" {
		return nil, "", clierr.Usage("", "--%s and --%s must be used together", flagKeyID, flagKeyFile)
	}
	in := s.Stdin
	if file != "-" {
		f, err := os.Open(file)
		if err != nil {
			return nil, "", clierr.Unreadable(err)
		}
		defer f.Close()
		in = f
	}
	data, err := io.ReadAll(io.LimitReader(in, maxHMACKey+1))
	if err != nil {
		return nil, "", clierr.Unreadable(err)
	}
	key = strings.TrimSpace(string(data))
	decoded, err := base64.RawURLEncoding.DecodeString(strings.NewReplacer("+", "-", "/", "_", "=", "").Replace(key))
	if err != nil || len(decoded) == 0 || len(data) > maxHMACKey {
		return nil, "", clierr.Usage("", "--%s: expected only the HMAC key, in base64 as the CA shows it", flagKeyFile)
	}
	return map[string]string{"keyID": id, "secretName": bindingSecret}, key, nil
}

// storeHMACKey creates or replaces the Secret of the binding, and its namespace if necessary.
func storeHMACKey(s *cmdutil.Session, c *cli.Context, key string) error {
	cluster, err := s.Connect(c)
	if err != nil {
		return err
	}
	namespace := `{"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": "` + systemNamespace + `"}}`
	_, err = cluster.Apply(c.Context, &skeinv1.ApplyRequest{Manifest: []byte(namespace), Filename: "router set", CreateOnly: true})
	if err != nil && connect.CodeOf(err) != connect.CodeAlreadyExists {
		return err
	}
	secret, err := json.Marshal(map[string]any{
		"apiVersion": "v1", "kind": "Secret", "metadata": map[string]string{"namespace": systemNamespace, "name": bindingSecret},
		"stringData": map[string]string{"hmac-key": key},
	})
	if err != nil {
		return fmt.Errorf("encode Secret: %w", err)
	}
	_, err = cluster.Apply(c.Context, &skeinv1.ApplyRequest{Manifest: secret, Filename: "router set", Force: true})
	return err
}
