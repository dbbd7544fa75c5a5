package volume

// EnforcesSizes reports whether the file system of the persistent volumes enforces project quotas.
func (s *Store) EnforcesSizes() bool { return s.quota.Enforced(s.cfg.KeepDir) }
