package volumesource

import "os"

// stampOf does not detect hard links on Windows, so each name is copied as a separate file.
func stampOf(file string) (stamp, error) {
	info, err := os.Lstat(file)
	if err != nil {
		return stamp{}, err
	}
	return stamp{size: info.Size(), modified: info.ModTime().UnixNano()}, nil
}
