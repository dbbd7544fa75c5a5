package autoupdate

import (
	"errors"
	"fmt"
	"net/url"
	"strings"
)

// maxCheck limits the path and the text of a check, in bytes.
const maxCheck = 500

// ValidateCheck checks the values of Trial.CheckPath and Trial.CheckText.
func ValidateCheck(path, text string) error {
	if max(len(path), len(text)) > maxCheck {
		return fmt.Errorf("the path and the text are limited to %d bytes each", maxCheck)
	}

	_, err := url.ParseRequestURI(path)
	isLocal := strings.HasPrefix(path, "/") && !strings.HasPrefix(path, "//")
	switch {
	case !isLocal:
		return errors.New("the path must start with one slash")
	case err != nil, strings.ContainsAny(path, " #"):
		return errors.New("the path must be written as in a URL, with %20 for a space")
	case text == "":
		return errors.New("the text is missing")
	}
	return nil
}
