package client

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skein-dev/skein/cli/internal/clierr"
	"github.com/skein-dev/skein/cli/internal/output"
	"github.com/skein-dev/skein/cli/internal/textutil"
	"github.com/skein-dev/skein/internal/storage/atomicfile"
	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"
)

// ConfigPath returns the path of the contexts file. The path is $SKEIN_CONFIG if set, and otherwise
// ~/.config/skein/config.json on every platform.
func ConfigPath() (string, error) {
	if path := os.Getenv("SKEIN_CONFIG"); path != "" {
		return path, nil
	}
	home, err := os.UserHomeDir()
	if err != nil {
		return "", clierr.Failed("set SKEIN_CONFIG to the path of a config file", "find home directory: %s", err)
	}
	return filepath.Join(home, ".config", "skein", "config.json"), nil
}

// LoadConfig reads the contexts file. A missing file is treated as empty.
func LoadConfig() (*skeinv1.ClientConfig, error) {
	path, err := ConfigPath()
	if err != nil {
		return nil, err
	}
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return &skeinv1.ClientConfig{}, nil
	}
	if err != nil {
		return nil, clierr.Failed("", "read contexts: %s", err)
	}
	config := &skeinv1.ClientConfig{}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(data, config); err != nil {
		return nil, clierr.Failed("fix or remove that file", "read contexts in %s: %s", path, err)
	}
	return config, nil
}

// SaveConfig atomically replaces the contexts file. Only its owner can read it, because it contains
// tokens.
func SaveConfig(config *skeinv1.ClientConfig) error {
	path, err := ConfigPath()
	if err != nil {
		return err
	}
	data, err := marshalConfig(config)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fmt.Errorf("save contexts: %w", err)
	}
	err = atomicfile.ReplaceShared(path, func(f *os.File) error {
		_, err := f.Write(data)
		return err
	})
	if err != nil {
		return fmt.Errorf("save contexts: %w", err)
	}
	return nil
}

// marshalConfig returns the configuration as indented JSON. It reformats the output of protojson,
// which deliberately varies its white space, because users read this file.
func marshalConfig(config *skeinv1.ClientConfig) ([]byte, error) {
	raw, err := protojson.Marshal(config)
	if err != nil {
		return nil, fmt.Errorf("encode contexts: %w", err)
	}
	return output.IndentJSON(raw)
}

func FindContext(config *skeinv1.ClientConfig, name string) (*skeinv1.ClientContext, bool) {
	i := slices.IndexFunc(config.GetContexts(), func(c *skeinv1.ClientContext) bool { return c.GetName() == name })
	if i < 0 {
		return nil, false
	}
	return config.GetContexts()[i], true
}

func ContextNames(config *skeinv1.ClientConfig) []string {
	var names []string
	for _, c := range config.GetContexts() {
		names = append(names, c.GetName())
	}
	return names
}

func ContextNotFound(config *skeinv1.ClientConfig, name string) error {
	hint := "skein ctx ls"
	if near := textutil.Nearest(name, ContextNames(config)); near != "" {
		hint = fmt.Sprintf("did you mean %q?", near)
	}
	return clierr.Usage(hint, "context %q not found", name)
}
