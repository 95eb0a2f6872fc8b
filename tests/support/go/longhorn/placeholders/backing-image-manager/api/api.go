// Package api declares the names that Longhorn's manager needs to compile.
package api

type BackingImage struct {
	Name, UUID                  string
	Size, VirtualSize, RealSize int64
	Status                      struct {
		State, CurrentChecksum, ErrorMsg, SenderManagerAddress string
		SendingReference, Progress                             int
	}
}

type DataSourceInfo struct {
	DiskUUID, SourceType, Name, UUID, FilePath, State, CurrentChecksum, Message string
	Parameters                                                                  map[string]string
	Size, ProcessedSize                                                         int64
	Progress                                                                    int
}

type BackingImageStream struct{ stream }

type stream interface {
	Recv() error
	Close() error
}
