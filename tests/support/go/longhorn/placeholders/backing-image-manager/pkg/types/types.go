// Package types declares the names that Longhorn's manager needs to compile.
package types

type EncryptionType string

const (
	EncryptionTypeEncrypt EncryptionType = "encrypt"
	EncryptionTypeDecrypt EncryptionType = "decrypt"
	EncryptionTypeIgnore  EncryptionType = "ignore"

	DiskPathInContainer     = "/data/"
	DataSourceDirectoryName = "/tmp/"
	SendingLimit            = 1
)
