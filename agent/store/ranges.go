package store

// checkRanges rejects the addresses of an object that conflict with the cluster's Pod and Service
// ranges.
func (s *Store) checkRanges(w *write) error {
	problems := s.cfg.Ranges.Validate(w.next)
	switch {
	case len(problems) == 0:
		return nil
	case w.manifest != nil:
		return w.manifest.RejectAll(problems)
	}
	first := problems[0]
	if w.saved != nil {
		first.Hint = "create the cluster with the --pod-cidr and --service-cidr of the original cluster"
	}
	return withField(first.Path, errorf(Invalid, first.Hint, "%s%s", first.Msg, nothingChanged))
}
