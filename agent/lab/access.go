package lab

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"google.golang.org/protobuf/encoding/protojson"

	skeinv1 "github.com/skein-dev/skein/proto/skein/v1"

	"github.com/skein-dev/skein/internal/storage/atomicfile"
)

// configPath returns the path of the CLI's configuration file.
func configPath() (string, error) {
	if path := os.Getenv("SKEIN_CONFIG"); path != "" {
		return filepath.Abs(path)
	}
	return defaultConfigPath()
}

func defaultConfigPath() (string, error) {
	home, err := os.UserHomeDir()
	if err != nil {
		return "", hintError("set SKEIN_CONFIG to the path of a configuration file", "find home directory: %v", err)
	}
	return filepath.Join(home, ".config", "skein", "config.json"), nil
}

// addContext adds a CLI context for the lab, with an admin token, and makes it the current one.
func (l *Lab) addContext(ctx context.Context) error {
	path, err := configPath()
	if err != nil {
		return err
	}
	config, err := readConfig(path)
	if err != nil {
		return err
	}
	name := "lab"
	if l.Name != defaultName {
		name = "lab-" + l.Name
	}
	server := fmt.Sprintf("https://127.0.0.1:%d", l.Port)
	i := slices.IndexFunc(config.GetContexts(), func(c *skeinv1.ClientContext) bool { return c.GetName() == name })
	ours := i >= 0 && l.Context == name && l.ConfigPath == path
	if !ours {
		token, err := l.createToken(ctx, "admin")
		if err != nil {
			return err
		}
		created := &skeinv1.ClientContext{Name: name, CaPem: token.GetCaPem(), Token: token.GetToken()}
		if i < 0 {
			i = len(config.GetContexts())
			config.Contexts = append(config.Contexts, created)
		}
		config.Contexts[i] = created // may replace the context of a lab that was never taken down
		if config.GetCurrent() != name {
			l.Previous = config.GetCurrent()
		}
		l.ConfigPath = path
		l.Context = name
	}
	config.Contexts[i].Server = server
	config.Current = name
	return errors.Join(writeConfig(path, config), l.save())
}

// removeContext removes the lab's CLI context, switches back to the previous context, and prints
// which context is now selected.
func (l *Lab) removeContext(context.Context) error {
	if l.Context == "" {
		return nil
	}
	config, err := readConfig(l.ConfigPath)
	if err != nil {
		return err
	}
	before := len(config.GetContexts())
	notice := ""
	config.Contexts = slices.DeleteFunc(config.GetContexts(), func(c *skeinv1.ClientContext) bool { return c.GetName() == l.Context })
	if config.GetCurrent() == l.Context {
		config.Current = ""
		notice = `no context is selected; select one with "skein ctx use NAME"`
		if slices.ContainsFunc(config.GetContexts(), func(c *skeinv1.ClientContext) bool { return c.GetName() == l.Previous }) {
			config.Current = l.Previous
			notice = fmt.Sprintf(`switched back to context %q; select another with "skein ctx use NAME"`, l.Previous)
		}
	}
	switch {
	case len(config.GetContexts()) == before:
		return nil // the user already removed it
	case len(config.GetContexts()) == 0:
		if err := os.Remove(l.ConfigPath); err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("remove the last context: %w", err)
		}
		// The default directory belongs to skein. A directory in SKEIN_CONFIG belongs to the user.
		if own, err := defaultConfigPath(); err == nil && own == l.ConfigPath {
			_ = os.Remove(filepath.Dir(own)) // fails unless it is empty
		}
		return nil
	}
	if err := writeConfig(l.ConfigPath, config); err != nil {
		return err
	}
	if notice != "" {
		l.printf("%s", notice)
	}
	return nil
}

func readConfig(path string) (*skeinv1.ClientConfig, error) {
	config := &skeinv1.ClientConfig{}
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		return config, nil
	}
	if err != nil {
		return nil, fmt.Errorf("read contexts: %w", err)
	}
	if err := (protojson.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(text, config); err != nil {
		return nil, hintError("fix or delete that file", "read contexts in %s: %v", path, err)
	}
	return config, nil
}

func writeConfig(path string, config *skeinv1.ClientConfig) error {
	raw, err := protojson.Marshal(config)
	if err != nil {
		return fmt.Errorf("encode contexts: %w", err)
	}
	var text bytes.Buffer
	if err := json.Indent(&text, raw, "", "  "); err != nil {
		return fmt.Errorf("encode contexts: %w", err)
	}
	text.WriteByte('\n')
	if err := os.MkdirAll(filepath.Dir(path), 0o700); err != nil {
		return fmt.Errorf("save contexts: %w", err)
	}
	return atomicfile.WriteUnsynced(path, text.Bytes())
}
