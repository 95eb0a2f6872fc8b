// Package client declares the names that Longhorn's manager needs to compile. Every call panics.
package client

import "github.com/longhorn/backing-image-manager/api"

type BackingImageManagerClient struct{ manager }

type manager interface {
	Fetch(_, _, _, _ string, _ int64) (*api.BackingImage, error)
	Sync(_, _, _, _ string, _ int64) (*api.BackingImage, error)
	PrepareDownload(_, _ string) (string, string, error)
	Delete(_, _ string) error
	Get(_, _ string) (*api.BackingImage, error)
	List() (map[string]*api.BackingImage, error)
	Watch() (*api.BackingImageStream, error)
	BackupCreate(_, _, _, _ string, _, _ map[string]string, _ string, _ int, _ map[string]string) error
	BackupStatus(string) (*backup, error)
	VersionGet() (*struct{ BackingImageManagerAPIMinVersion, BackingImageManagerAPIVersion int }, error)
}

func NewBackingImageManagerClient(string) *BackingImageManagerClient { panic("no backing images") }

type DataSourceClient struct {
	Remote string
	source
}

type source interface {
	Get() (*api.DataSourceInfo, error)
	Transfer() error
}

type backup struct {
	Progress                   int
	BackupURL, ErrorMsg, State string
}
