package cli

import (
	"testing"

	"filippo.io/age"

	"skein.dev/skein/backup"
)

func TestAnotherBucketIsInTheSameStoreUnlessOneIsNamed(t *testing.T) {
	for name, value := range map[string]string{"AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "key", "AWS_ENDPOINT_URL": "", "AWS_ENDPOINT_URL_S3": ""} {
		t.Setenv(name, value)
	}
	key, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	now := &backup.Schedule{Target: backup.Target{Location: "s3://b/mesh", Endpoint: "https://old.test"}, Cron: "@every 1h", Keep: 7, Recipient: key.Recipient().String()}
	for to, want := range map[backup.Target]string{
		{Location: "s3://b/other"}:                               "https://old.test",
		{Location: "s3://b/other", Endpoint: "https://new.test"}: "https://new.test",
		{Location: "/backups"}:                                   "",
	} {
		if next, err := (&scheduleFlags{to: to}).changeSchedule(now); err != nil || next.Endpoint != want {
			t.Errorf("%+v: got %+v, %v", to, next, err)
		}
	}
}

func TestANewScheduleWhoseFirstBackupFailsIsAnError(t *testing.T) {
	failed := backup.State{Results: []backup.Result{{Peer: "p1", Error: "Access Denied"}}, Problem: "p1: Access Denied"}
	if err := (Config{}).judgeFirstBackup(failed); err == nil {
		t.Error("it passes")
	}
}
