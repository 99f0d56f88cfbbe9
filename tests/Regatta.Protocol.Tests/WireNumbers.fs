/// A second list of all names, numbers and types of the protocol. Columns: number, name, type. Numbers below 100 are those of Go Regatta
/// and must never change, as those of etcd. Those from 100 on, and regatta.v1ext, are ours and must not change after a release.
module WireNumbers

open System
open Expecto
open Google.Protobuf
open Google.Protobuf.Reflection
open Regatta.Testing

let private messages =
    [ "mvcc.v1.KeyValue",
      [ "1 key bytes"
        "2 create_revision int64"
        "3 mod_revision int64"
        "4 value bytes"
        "100 version int64"
        "101 lease int64" ]
      "mvcc.v1.Compare",
      [ "1 result mvcc.v1.Compare.CompareResult"
        "2 target mvcc.v1.Compare.CompareTarget"
        "3 key bytes"
        "4 value oneof target_union bytes"
        "64 range_end bytes"
        "100 version oneof target_union int64"
        "101 create_revision oneof target_union int64"
        "102 mod_revision oneof target_union int64"
        "103 count oneof target_union int64" ]
      "mvcc.v1.RequestOp",
      [ "1 request_range oneof request mvcc.v1.RequestOp.Range"
        "2 request_put oneof request mvcc.v1.RequestOp.Put"
        "3 request_delete_range oneof request mvcc.v1.RequestOp.DeleteRange" ]
      "mvcc.v1.RequestOp.Range", [ "1 key bytes"; "2 range_end bytes"; "3 limit int64"; "4 keys_only bool"; "5 count_only bool" ]
      "mvcc.v1.RequestOp.Put", [ "1 key bytes"; "2 value bytes"; "3 prev_kv bool"; "100 lease int64"; "101 lease_ttl int64" ]
      "mvcc.v1.RequestOp.DeleteRange", [ "1 key bytes"; "2 range_end bytes"; "4 prev_kv bool"; "5 count bool" ]
      "mvcc.v1.ResponseOp",
      [ "1 response_range oneof response mvcc.v1.ResponseOp.Range"
        "2 response_put oneof response mvcc.v1.ResponseOp.Put"
        "3 response_delete_range oneof response mvcc.v1.ResponseOp.DeleteRange" ]
      "mvcc.v1.ResponseOp.Range", [ "1 kvs repeated mvcc.v1.KeyValue"; "2 more bool"; "3 count int64" ]
      "mvcc.v1.ResponseOp.Put", [ "1 prev_kv mvcc.v1.KeyValue" ]
      "mvcc.v1.ResponseOp.DeleteRange", [ "1 deleted int64"; "2 prev_kvs repeated mvcc.v1.KeyValue" ]
      "mvcc.v1.Txn",
      [ "1 compare repeated mvcc.v1.Compare"; "2 success repeated mvcc.v1.RequestOp"; "3 failure repeated mvcc.v1.RequestOp" ]
      "mvcc.v1.Command",
      [ "1 table bytes"
        "2 type mvcc.v1.Command.CommandType"
        "3 kv mvcc.v1.KeyValue"
        "5 leader_index optional uint64"
        "6 batch repeated mvcc.v1.KeyValue"
        "7 txn optional mvcc.v1.Txn"
        "8 range_end optional bytes"
        "9 prev_kvs bool"
        "10 sequence repeated mvcc.v1.Command"
        "11 count bool"
        "100 epoch mvcc.v1.BegunEpoch"
        "101 is_break bool"
        "102 release mvcc.v1.ReleaseStep" ]
      "mvcc.v1.SiteEpoch", [ "1 number uint64"; "2 site bytes"; "3 by bytes" ]
      "mvcc.v1.BegunEpoch", [ "1 epoch mvcc.v1.SiteEpoch"; "2 history_id bytes"; "3 incarnation uint64" ]
      "mvcc.v1.CommandResult", [ "1 responses repeated mvcc.v1.ResponseOp"; "2 revision uint64" ]

      "regatta.v1.ResponseHeader",
      [ "1 shard_id uint64"; "2 replica_id uint64"; "3 revision uint64"; "4 raft_term uint64"; "5 raft_leader_id uint64" ]
      "regatta.v1.RangeRequest",
      [ "1 table bytes"
        "2 key bytes"
        "3 range_end bytes"
        "4 limit int64"
        "5 linearizable bool"
        "6 keys_only bool"
        "7 count_only bool"
        "8 min_mod_revision int64"
        "9 max_mod_revision int64"
        "10 min_create_revision int64"
        "11 max_create_revision int64"
        "100 min_revision uint64"
        "101 max_staleness_ms uint64"
        "102 consistency regatta.v1.Consistency"
        "103 revision uint64" ]
      "regatta.v1.RangeResponse",
      [ "1 header regatta.v1.ResponseHeader"; "3 kvs repeated mvcc.v1.KeyValue"; "4 more bool"; "5 count int64" ]
      "regatta.v1.PutRequest",
      [ "1 table bytes"; "2 key bytes"; "3 value bytes"; "4 prev_kv bool"; "100 lease int64"; "101 ttl_seconds int64" ]
      "regatta.v1.PutResponse", [ "1 header regatta.v1.ResponseHeader"; "2 prev_kv mvcc.v1.KeyValue" ]
      "regatta.v1.DeleteRangeRequest", [ "1 table bytes"; "2 key bytes"; "3 range_end bytes"; "4 prev_kv bool"; "5 count bool" ]
      "regatta.v1.DeleteRangeResponse", [ "1 header regatta.v1.ResponseHeader"; "2 deleted int64"; "3 prev_kvs repeated mvcc.v1.KeyValue" ]
      "regatta.v1.TxnRequest",
      [ "1 table bytes"
        "2 compare repeated mvcc.v1.Compare"
        "3 success repeated mvcc.v1.RequestOp"
        "4 failure repeated mvcc.v1.RequestOp"
        "100 consistency optional regatta.v1.Consistency"
        "101 min_revision uint64" ]
      "regatta.v1.TxnResponse", [ "1 header regatta.v1.ResponseHeader"; "2 succeeded bool"; "3 responses repeated mvcc.v1.ResponseOp" ]
      "regatta.v1.WatchRequest",
      [ "1 create oneof request regatta.v1.CreateWatch"; "2 cancel oneof request int64"; "3 progress oneof request int64" ]
      "regatta.v1.CreateWatch",
      [ "1 watch_id int64"
        "2 table bytes"
        "3 key bytes"
        "4 range_end bytes"
        "5 start_revision uint64"
        "6 skip_events uint64"
        "7 history_id bytes"
        "8 incarnation uint64"
        "9 progress bool"
        "10 prev_kv bool"
        "11 chain_hash bytes" ]
      "regatta.v1.WatchResponse",
      [ "1 header regatta.v1.ResponseHeader"
        "2 watch_id int64"
        "3 created bool"
        "4 events repeated regatta.v1.WatchEvent"
        "5 more bool"
        "6 end regatta.v1.WatchEnd"
        "7 history_id bytes"
        "8 incarnation uint64"
        "9 chain_hash bytes" ]
      "regatta.v1.WatchEvent", [ "1 type regatta.v1.WatchEvent.Type"; "2 kv mvcc.v1.KeyValue"; "3 prev_kv mvcc.v1.KeyValue" ]
      "regatta.v1.WatchEnd", [ "1 code int32"; "2 reason string"; "3 oldest_revision uint64"; "4 error_reason string" ]
      "regatta.v1.MemberListRequest", []
      "regatta.v1.MemberListResponse", [ "1 cluster string"; "2 members repeated regatta.v1.Member" ]
      "regatta.v1.Member", [ "1 id string"; "2 name string"; "3 peerURLs repeated string"; "4 clientURLs repeated string" ]
      "regatta.v1.StatusRequest", [ "4 config bool" ]
      "regatta.v1.StatusResponse",
      [ "1 id string"
        "2 version string"
        "3 info string"
        "4 tables map<string, regatta.v1.TableStatus>"
        "5 config google.protobuf.Struct"
        "8 errors repeated string" ]
      "regatta.v1.TableStatus",
      [ "2 logSize int64"
        "3 dbSize int64"
        "4 leader string"
        "5 raftIndex uint64"
        "6 raftTerm uint64"
        "7 raftAppliedIndex uint64"
        "100 revision uint64"
        "101 historyId bytes"
        "102 incarnation uint64"
        "103 oldestRevision uint64"
        "104 groupId uint64"
        "105 chainHash bytes"
        "106 lastLogIndex uint64"
        "107 firstLogIndex uint64"
        "108 durableIndex uint64"
        "109 following regatta.v1.Following" ]
      "regatta.v1.Following",
      [ "1 state regatta.v1.Following.State"
        "2 reason string"
        "3 leader_revision uint64"
        "5 node_id uint64"
        "6 behind_bytes uint64"
        "7 staleness_ms optional uint64" ]
      "regatta.v1.CreateTableRequest", [ "1 name string"; "5 config google.protobuf.Struct" ]
      "regatta.v1.CreateTableResponse", [ "1 id string" ]
      "regatta.v1.DeleteTableRequest", [ "1 name string" ]
      "regatta.v1.DeleteTableResponse", []
      "regatta.v1.ListTablesRequest", []
      "regatta.v1.ListTablesResponse", [ "1 tables repeated regatta.v1.TableInfo" ]
      "regatta.v1.TableInfo", [ "1 name string"; "2 id string"; "5 config google.protobuf.Struct" ]

      "regatta.v1ext.MoveLeaderRequest", [ "1 table bytes"; "2 node_id uint64" ]
      "regatta.v1ext.MoveLeaderResponse", [ "1 header regatta.v1.ResponseHeader"; "2 leader uint64" ]
      "regatta.v1ext.TableHashRequest", [ "1 table bytes"; "2 revision uint64" ]
      "regatta.v1ext.TableHashResponse", [ "1 header regatta.v1.ResponseHeader"; "2 nodes repeated regatta.v1ext.NodeHash" ]
      "regatta.v1ext.NodeHash", [ "1 node_id uint64"; "2 revision uint64"; "3 hash bytes"; "4 chain_hash bytes"; "5 error string" ]
      "regatta.v1ext.AdoptRequest", [ "1 table bytes"; "2 wait bool" ]
      "regatta.v1ext.AdoptResponse", [ "1 header regatta.v1.ResponseHeader" ]
      "regatta.v1ext.FollowingRequest", []
      "regatta.v1ext.FollowingResponse",
      [ "1 is_follower bool"; "2 leader_addresses repeated string"; "3 tables repeated regatta.v1ext.FollowedTable" ]
      "regatta.v1ext.FollowedTable", [ "1 name string"; "2 revision uint64"; "3 following regatta.v1.Following" ]
      "regatta.v1ext.PromoteRequest",
      [ "1 force bool"
        "2 bump_revision uint64"
        "3 give_up_tables repeated string"
        "4 skip_sites repeated string"
        "5 planned repeated regatta.v1ext.PlannedTable"
        "6 from_go_regatta bool"
        "7 trust_sites repeated string"
        "8 without_witnesses bool" ]
      "regatta.v1ext.WitnessesRequest", [ "1 sites repeated string"; "2 off bool"; "3 dry_run bool" ]
      "regatta.v1ext.WitnessesResponse", [ "1 plan repeated string"; "2 witnesses repeated regatta.v1ext.WitnessStatus" ]
      "regatta.v1ext.WitnessStatus", [ "1 name string"; "2 problem string" ]
      "regatta.v1ext.ChangeNodeRequest", [ "1 node_id uint64"; "2 address string" ]
      "regatta.v1ext.ChangeNodeResponse", [ "1 nodes repeated regatta.v1ext.SiteNode" ]
      "regatta.v1ext.NodesRequest", []
      "regatta.v1ext.NodesResponse", [ "1 nodes repeated regatta.v1ext.SiteNode" ]
      "regatta.v1ext.SiteNode",
      [ "1 node_id uint64"
        "2 address string"
        "3 state regatta.v1ext.SiteNode.State"
        "4 votes uint32"
        "5 tables uint32"
        "6 is_connected bool" ]
      "regatta.v1ext.PlanPromotionRequest",
      [ "1 skip_sites repeated string"
        "2 from_go_regatta bool"
        "3 trust_sites repeated string"
        "4 bump_revision uint64"
        "5 without_witnesses bool" ]
      "regatta.v1ext.PromotionPlan",
      [ "1 leads bool"
        "2 tables repeated regatta.v1ext.PlannedTable"
        "3 sites repeated regatta.v1ext.AskedSite"
        "4 unconfirmed_addresses repeated string"
        "5 renews bool"
        "6 witnesses repeated string" ]
      "regatta.v1ext.PlannedTable",
      [ "1 name string"
        "2 revision uint64"
        "3 best_revision uint64"
        "4 best_site string"
        "5 former_leader_revision uint64"
        "6 staleness_ms optional uint64"
        "7 missing string"
        "8 gives_up_own bool"
        "9 equal_keys uint64" ]
      "regatta.v1ext.AskedSite", [ "1 name string"; "2 problem string"; "3 leads bool" ]
      "regatta.v1ext.PromoteResponse", [ "1 tables repeated regatta.v1ext.PromotedTable"; "2 unconfirmed_addresses repeated string" ]
      "regatta.v1ext.PromotedTable", [ "1 name string"; "2 revision uint64"; "3 former_leader_revision uint64" ]
      "regatta.v1ext.SurplusRequest", [ "1 table string" ]
      "regatta.v1ext.SurplusResponse", [ "1 writes repeated regatta.v1ext.SurplusWrite" ]
      "regatta.v1ext.SurplusWrite", [ "1 table string"; "2 revision uint64"; "3 key bytes"; "4 value optional bytes" ]
      "regatta.v1ext.CopyRequest", [ "1 table oneof request string"; "2 part oneof request regatta.v1ext.FilePart" ]
      "regatta.v1ext.CopyResponse", [ "1 files oneof response regatta.v1ext.TableFiles"; "2 data oneof response bytes" ]
      "regatta.v1ext.RestoreRequest", [ "1 table oneof request regatta.v1ext.RestoreTable"; "2 data oneof request bytes" ]
      "regatta.v1ext.RestoreResponse",
      [ "1 part oneof response regatta.v1ext.FilePart"; "2 restored oneof response regatta.v1ext.RestoredTable" ]
      "regatta.v1ext.RestoreTable",
      [ "1 name string"; "2 replace bool"; "3 files regatta.v1ext.TableFiles"; "4 bump_revision uint64"; "5 dry_run bool" ]
      "regatta.v1ext.RestoredTable", [ "1 incarnation uint64"; "2 revision uint64" ]
      "regatta.v1ext.TableFiles",
      [ "1 history_id bytes"
        "2 incarnation uint64"
        "3 revision uint64"
        "4 chain_hash bytes"
        "5 log_index uint64"
        "6 log_term uint64"
        "7 files repeated regatta.v1ext.TableFile"
        "8 staleness_ms optional uint64"
        "9 epoch uint64"
        "10 format_version int32"
        "11 purged_through uint64" ]
      "regatta.v1ext.PurgeRequest", [ "1 table string"; "2 through optional uint64"; "3 dry_run bool" ]
      "regatta.v1ext.PurgeResponse",
      [ "1 revision optional uint64"; "2 through uint64"; "3 was_ordered bool"; "4 remnants repeated regatta.v1ext.Remnant" ]
      "regatta.v1ext.Remnant", [ "1 site string"; "2 node_id uint64"; "3 what string"; "4 needs_operator bool"; "5 table string" ]
      "regatta.v1ext.PurgeReport", [ "1 order bytes"; "2 remnants repeated regatta.v1ext.Remnant" ]
      "regatta.v1ext.CopyCatalogueRequest", []
      "regatta.v1ext.CatalogueCopy",
      [ "1 revision uint64"
        "2 tables repeated string"
        "3 access regatta.v1ext.AccessCopy"
        "4 epoch uint64"
        "160 quotas regatta.v1ext.QuotaList" ]
      "regatta.v1ext.SizeQuota", [ "1 table string"; "2 max_bytes int64"; "3 used_bytes optional int64" ]
      "regatta.v1ext.WriteRate", [ "1 who string"; "2 writes_per_second int64"; "3 bytes_per_second int64" ]
      "regatta.v1ext.QuotaChanged", [ "1 revision uint64" ]
      "regatta.v1ext.ListQuotasRequest", []
      "regatta.v1ext.QuotaList", [ "1 sizes repeated regatta.v1ext.SizeQuota"; "2 rates repeated regatta.v1ext.WriteRate" ]
      "regatta.v1ext.AccessCopy", [ "1 rules repeated string"; "2 tokens map<string, string>" ]
      "regatta.v1ext.RestoreAccessRequest", [ "1 access regatta.v1ext.AccessCopy"; "2 dry_run bool" ]
      "regatta.v1ext.RestoreAccessResponse", [ "1 installed bool" ]
      "regatta.v1ext.TableFile", [ "1 name string"; "2 bytes uint64"; "3 hash bytes" ]
      "regatta.v1ext.FilePart", [ "1 file uint32"; "2 offset uint64"; "3 count uint32" ]
      "regatta.v1ext.PastState",
      [ "1 table bytes"
        "2 revision oneof state uint64"
        "3 time_ms oneof state int64"
        "4 other_table oneof state string"
        "5 planned_at optional uint64"
        "6 key optional bytes" ]
      "regatta.v1ext.CompareResponse",
      [ "1 header regatta.v1.ResponseHeader"
        "2 revision uint64"
        "3 differences repeated regatta.v1ext.Difference"
        "4 skipped uint64" ]
      "regatta.v1ext.Difference", [ "1 now mvcc.v1.KeyValue"; "2 then mvcc.v1.KeyValue" ]
      "regatta.v1ext.RevertResponse",
      [ "1 header regatta.v1.ResponseHeader"
        "2 revision uint64"
        "3 changed uint64"
        "4 skipped uint64"
        "5 difference regatta.v1ext.Difference" ]
      "regatta.v1ext.ImportStatusRequest", [ "1 table string" ]
      "regatta.v1ext.ImportStatus",
      [ "1 incarnation int64"; "2 revision int64"; "3 source string"; "4 finished_revision int64"; "5 obstacle string" ]
      "regatta.v1ext.ImportedKey", [ "1 kv mvcc.v1.KeyValue"; "2 lease_ttl_seconds int64" ]
      "regatta.v1ext.ImportLoadRequest",
      [ "1 table string"
        "2 source string"
        "3 revision int64"
        "4 restarts int64"
        "5 keys repeated regatta.v1ext.ImportedKey"
        "6 more bool" ]
      "regatta.v1ext.ImportApplyRequest",
      [ "1 table string"; "2 incarnation int64"; "3 changes repeated regatta.v1ext.ImportedKey"; "4 more bool" ]
      "regatta.v1ext.ImportFinishRequest",
      [ "1 table string"
        "2 incarnation int64"
        "3 revision int64"
        "4 leases repeated regatta.v1ext.LeaseInfo"
        "5 more bool" ]
      "regatta.v1ext.GrantLeaseRequest", [ "1 table bytes"; "2 ttl_seconds int64" ]
      "regatta.v1ext.LeaseRequest", [ "1 table bytes"; "2 id int64" ]
      "regatta.v1ext.LeaseInfo", [ "1 id int64"; "2 ttl_seconds int64"; "3 left_seconds int64"; "4 keys repeated bytes" ]
      "regatta.v1ext.RevokeLeaseResponse", [ "1 header regatta.v1.ResponseHeader" ]
      "regatta.v1ext.ListLeasesRequest", [ "1 table bytes" ]
      "regatta.v1ext.ListLeasesResponse", [ "1 ids repeated int64" ]
      "regatta.v1ext.LockRequest", [ "1 table bytes"; "2 name bytes"; "3 lease int64" ]
      "regatta.v1ext.LockResponse", [ "1 header regatta.v1.ResponseHeader"; "2 key bytes"; "3 create_revision int64" ]
      "regatta.v1ext.KeyHistoryRequest", [ "1 table bytes"; "2 key bytes" ]
      "regatta.v1ext.KeyHistoryResponse", [ "1 changes repeated regatta.v1ext.KeyChange" ]
      "regatta.v1ext.KeyChange", [ "1 revision uint64"; "2 time_ms int64"; "3 author string"; "4 kv mvcc.v1.KeyValue"; "5 message string" ]
      "regatta.v1ext.AccessRule",
      [ "1 who string"
        "2 tables string"
        "3 prefix bytes"
        "4 read bool"
        "5 write bool"
        "6 admin bool"
        "7 follow bool"
        "8 forward bool"
        "9 promote bool"
        "10 release bool"
        "11 hotfix bool"
        "12 reject bool" ]
      "regatta.v1ext.AccessChanged", [ "1 revision uint64"; "2 notes repeated string" ]
      "regatta.v1ext.ListAccessRequest", []
      "regatta.v1ext.ListAccessResponse", [ "1 rules repeated regatta.v1ext.AccessRule"; "2 tokens repeated string" ]
      "regatta.v1ext.CreateTokenRequest", [ "1 who string" ]
      "regatta.v1ext.CreateTokenResponse", [ "1 token string" ]
      "regatta.v1ext.DeleteTokensRequest", [ "1 who string" ]
      "regatta.v1ext.SitePlacement", [ "1 sites string"; "2 tables repeated string" ]
      "regatta.v1ext.SetPlacementRequest", [ "1 placement regatta.v1ext.SitePlacement"; "2 dry_run bool" ]
      "regatta.v1ext.UnsetPlacementRequest", [ "1 sites string"; "2 dry_run bool" ]
      "regatta.v1ext.ListPlacementsRequest", []
      "regatta.v1ext.ListPlacementsResponse", [ "1 placements repeated regatta.v1ext.SitePlacement" ]
      "regatta.v1ext.ForgetSiteRequest", [ "1 name string"; "2 dry_run bool"; "3 force bool" ]
      "regatta.v1ext.RelayConsent", [ "1 relays repeated string"; "2 signer string"; "3 signature bytes" ]
      "regatta.v1ext.SiteChange", [ "1 revision uint64"; "2 plan repeated string" ]
      "regatta.v1ext.RevisionSitesRequest", [ "1 table bytes"; "2 revision uint64"; "3 sites repeated string"; "4 wait_ms uint32" ]
      "regatta.v1ext.RevisionSitesResponse", [ "1 revision uint64"; "2 sites repeated regatta.v1ext.RevisionAtSite"; "3 is_confirmed bool" ]
      "regatta.v1ext.InviteRequest",
      [ "1 site string"
        "2 nodes repeated regatta.v1ext.InvitedNode"
        "3 tables repeated string"
        "4 upstream repeated string"
        "5 forward bool"
        "6 add bool"
        "7 ttl_ms uint64" ]
      "regatta.v1ext.InvitedNode", [ "1 hosts repeated string" ]
      "regatta.v1ext.InviteResponse", [ "1 tokens repeated string" ]
      "replication.v1.RedeemRequest", [ "1 secret string"; "2 public_key bytes" ]
      "replication.v1.RedeemResponse",
      [ "1 upstream repeated string"
        "2 certificate string"
        "3 site_authorities string"
        "4 join_authorities string"
        "5 client_authorities string" ]
      "replication.v1.JoinToken",
      [ "1 secret string"; "2 site string"; "3 history_id bytes"; "4 issuers repeated string"; "5 authority bytes" ]
      "regatta.v1ext.RevisionAtSite",
      [ "1 id bytes"; "2 name string"; "3 presence regatta.v1ext.RevisionAtSite.Presence"; "4 reason string" ]
      "regatta.v1ext.TablePosition", [ "1 table string"; "2 incarnation uint64"; "3 revision uint64"; "4 chain_hash bytes" ]
      "regatta.v1ext.RecentMetricsRequest", []
      "regatta.v1ext.RecentMetricsResponse", [ "1 samples repeated regatta.v1ext.MetricSample" ]
      "regatta.v1ext.MetricSample",
      [ "1 time_ms int64"
        "2 reads_per_second double"
        "3 writes_per_second double"
        "4 write_latency_ms optional double"
        "5 cpu_cores double"
        "6 memory_bytes uint64"
        "7 sites repeated regatta.v1ext.SiteStaleness" ]
      "regatta.v1ext.SiteStaleness", [ "1 name string"; "2 staleness_ms uint64" ]
      "regatta.v1ext.HotKeysRequest", []
      "regatta.v1ext.HotKeysResponse", [ "1 keys repeated regatta.v1ext.HotKey"; "2 tables repeated regatta.v1ext.HotKey" ]
      "regatta.v1ext.HotKey", [ "1 table string"; "2 key bytes"; "3 reads_per_second double"; "4 writes_per_second double" ]
      "regatta.v1ext.SitesRequest", []
      "regatta.v1ext.SitesResponse", [ "1 sites repeated regatta.v1ext.SiteReport"; "2 problems repeated string"; "130 is_partial bool" ]
      "regatta.v1ext.SiteReport",
      [ "1 id bytes"
        "2 name string"
        "3 leads bool"
        "4 age_ms optional uint64"
        "5 nodes uint32"
        "6 nodes_connected uint32"
        "7 tables uint32"
        "8 staleness_ms optional uint64"
        "9 behind_bytes uint64"
        "10 late_tables uint32"
        "11 stalest repeated regatta.v1ext.FollowedTable"
        "13 wanted_tables repeated string"
        "14 positions repeated regatta.v1ext.TablePosition"
        "15 verdict regatta.v1ext.HealthResponse.Verdict"
        "20 findings repeated regatta.v1ext.HealthFinding"
        "21 endpoint string"
        "22 schedules_backups bool"
        "23 backup_age_ms optional uint64"
        "24 certificate_expiry_ms optional int64"
        "26 feedback repeated regatta.v1ext.TableFeedback"
        "130 upstream bytes"
        "131 edition fixed64"
        "27 purges regatta.v1ext.PurgeReport"
        "132 consent regatta.v1ext.RelayConsent" ]
      "replication.v1.ReportDelta", [ "1 reports repeated regatta.v1ext.SiteReport"; "2 renewals repeated replication.v1.ReportRenewal" ]
      "replication.v1.ReportRenewal",
      [ "1 site bytes"
        "2 edition fixed64"
        "3 age_ms uint64"
        "4 staleness_ms uint64"
        "5 backup_age_ms uint64"
        "6 behind_bytes uint64" ]
      "replication.v1.ReportBatch",
      [ "1 delta replication.v1.ReportDelta"; "2 not_before regatta.v1ext.ClockReading"; "3 path_editions repeated fixed64" ]
      "replication.v1.ReportReceipt",
      [ "1 site bytes"
        "2 answered regatta.v1ext.ClockReading"
        "3 unknown_sites repeated bytes"
        "4 path replication.v1.ReportDelta"
        "5 epoch mvcc.v1.SiteEpoch" ]
      "replication.v1.ReportQuery",
      [ "1 scope replication.v1.ReportQuery.Scope"; "2 editions repeated fixed64"; "3 wanted_tables repeated string" ]
      "replication.v1.ReportList", [ "1 delta replication.v1.ReportDelta"; "2 is_partial bool" ]
      "regatta.v1ext.TableFeedback",
      [ "1 served regatta.v1ext.ServedRelease"
        "2 accepted uint32"
        "3 rejections repeated regatta.v1ext.Rejection"
        "4 denied regatta.v1ext.Rejection"
        "5 groups repeated regatta.v1ext.ReaderGroup"
        "6 proof regatta.v1ext.ProofCounts"
        "7 is_partial bool"
        "8 read_ranges repeated regatta.v1ext.ReadRange" ]
      "regatta.v1ext.Rejection", [ "1 application string"; "2 reason string" ]
      "regatta.v1ext.ReadRange", [ "1 start bytes"; "2 end bytes" ]
      "regatta.v1ext.ServedRelease", [ "1 table string"; "2 source string"; "3 release int64"; "4 hotfix int64" ]
      "regatta.v1ext.ReaderGroup",
      [ "1 id uint32"
        "2 before uint32"
        "3 gone uint32"
        "4 joined uint32"
        "5 gone_again uint32"
        "6 awaited uint32"
        "7 present uint32"
        "8 survived uint32"
        "9 left_early uint32" ]
      "regatta.v1ext.ProofCounts", [ "1 baking uint32"; "2 baked uint32"; "3 unanswered uint32"; "4 unauthorized uint32" ]
      "regatta.v1ext.ClockReading", [ "1 clock bytes"; "2 ms int64" ]
      "regatta.v1ext.HealthFinding",
      [ "1 kind regatta.v1ext.HealthFinding.Kind"
        "2 message string"
        "3 endpoint string"
        "4 table string"
        "5 detail string" ]
      "regatta.v1ext.HealthRequest", [ "1 sites repeated string" ]
      "regatta.v1ext.HealthResponse",
      [ "1 verdict regatta.v1ext.HealthResponse.Verdict"
        "2 sites repeated regatta.v1ext.SiteReport"
        "3 nodes repeated regatta.v1ext.SiteNode"
        "4 checked_nodes repeated uint64"
        "5 tables repeated regatta.v1ext.TableHealth" ]
      "regatta.v1ext.TableHealth",
      [ "1 name string"
        "2 leader uint64"
        "3 fault string"
        "4 revision optional uint64"
        "5 db_bytes optional uint64"
        "6 following regatta.v1.Following" ]

      "replication.v1.Meeting",
      [ "1 history_id bytes"
        "2 epoch mvcc.v1.SiteEpoch"
        "3 leader_addresses repeated string"
        "4 node replication.v1.SiteNode"
        "5 signer string"
        "6 signature bytes"
        "7 witnesses replication.v1.WitnessSet"
        "8 needs_witnesses bool" ]
      "replication.v1.OfferRequest", [ "1 history_id bytes"; "2 followed_epoch mvcc.v1.SiteEpoch" ]
      "replication.v1.OfferResponse",
      [ "1 node replication.v1.SiteNode"
        "2 is_founder bool"
        "3 founder bytes"
        "4 epoch mvcc.v1.SiteEpoch"
        "5 staleness_ms map<int64, uint64>"
        "6 fetching repeated int64" ]
      "replication.v1.TraceRequest", [ "1 path repeated replication.v1.SiteNode" ]
      "replication.v1.TraceResponse", [ "1 cycle repeated replication.v1.SiteNode" ]
      "replication.v1.RevokeRequest", [ "1 history_id bytes"; "2 revocations repeated replication.v1.Revocation" ]
      "replication.v1.Revocation", [ "1 key bytes"; "2 revision uint64"; "3 chain_hash bytes"; "4 remaining_rights uint32" ]
      "replication.v1.RevokeResponse", [ "1 revision uint64"; "2 has_no_rules bool"; "3 ignored uint32" ]
      "replication.v1.SiteNode", [ "1 site bytes"; "2 node_id uint64"; "3 site_name string"; "4 address string" ]
      "replication.v1.AppointRequest", [ "1 history_id bytes"; "2 node replication.v1.SiteNode" ]
      "replication.v1.AppointResponse", []
      "replication.v1.WitnessSet",
      [ "1 epoch mvcc.v1.SiteEpoch"
        "2 version uint64"
        "3 sites repeated replication.v1.Witness"
        "4 former repeated replication.v1.Witness"
        "5 is_changing bool" ]
      "replication.v1.Witness", [ "1 name string"; "2 voters map<uint64, bytes>" ]
      "replication.v1.VoterRecord", [ "1 id bytes"; "2 promised mvcc.v1.SiteEpoch"; "3 set replication.v1.WitnessSet" ]
      "replication.v1.VoteRequest",
      [ "1 history_id bytes"
        "2 kind replication.v1.VoteRequest.Kind"
        "3 site bytes"
        "4 epoch mvcc.v1.SiteEpoch"
        "5 set replication.v1.WitnessSet" ]
      "replication.v1.VoteResponse",
      [ "1 node replication.v1.SiteNode"
        "2 site_nodes repeated uint64"
        "3 voter replication.v1.VoterRecord"
        "4 refusal string"
        "5 catalogue_version uint64" ]
      "replication.v1.BreakRequest", [ "1 table bytes"; "2 history_id bytes"; "3 above uint64" ]
      "replication.v1.BreakResponse", []
      "replication.v1.InventoryRequest", [ "1 history_id bytes" ]
      "replication.v1.InventoryResponse",
      [ "1 node replication.v1.SiteNode"
        "2 leads bool"
        "3 catalogue replication.v1.InventoryTable"
        "4 tables repeated replication.v1.InventoryTable" ]
      "replication.v1.InventoryTable",
      [ "1 name string"
        "2 incarnation uint64"
        "3 revision uint64"
        "4 epoch mvcc.v1.SiteEpoch"
        "5 has_arrived bool"
        "6 leader_revision uint64"
        "7 staleness_ms optional uint64" ]
      "replication.v1.MetadataRequest", []
      "replication.v1.MetadataResponse", [ "1 tables repeated replication.v1.Table"; "100 history_id bytes"; "102 format_version int32" ]
      "replication.v1.ProbeRequest", [ "1 table bytes" ]
      "replication.v1.ProbeResponse",
      [ "1 history_id bytes"; "2 tables repeated replication.v1.ProbedTable"; "120 epoch mvcc.v1.SiteEpoch" ]
      "replication.v1.ProbedTable", [ "1 incarnation uint64"; "2 revision uint64"; "3 chain_hash bytes"; "4 age_us uint64" ]
      "replication.v1.Table", [ "1 name string"; "2 type replication.v1.Table.Type" ]
      "replication.v1.SnapshotRequest", [ "1 table bytes" ]
      "replication.v1.SnapshotChunk", [ "1 data bytes"; "2 len uint64"; "3 index uint64" ]
      "replication.v1.FilesRequest",
      [ "1 table bytes"
        "2 history_id bytes"
        "3 incarnation uint64"
        "4 fetch bytes"
        "5 call uint32"
        "6 request bytes"
        "7 for_promotion bool"
        "120 followed_epoch mvcc.v1.SiteEpoch" ]
      "replication.v1.FilesResponse", [ "1 reply bytes" ]
      "replication.v1.FollowRequest",
      [ "1 max_message_bytes uint32"
        "2 subscribe repeated replication.v1.Subscribe"
        "3 credits repeated replication.v1.Credit"
        "4 unsubscribe repeated uint64"
        "5 probe uint64" ]
      "replication.v1.Subscribe", [ "1 id uint64"; "2 from replication.v1.ReplicateRequest"; "3 credit uint32" ]
      "replication.v1.Credit", [ "1 id uint64"; "2 bytes uint32" ]
      "replication.v1.FollowResponse", [ "1 updates repeated replication.v1.TableUpdate"; "2 watermarks replication.v1.Watermarks" ]
      "replication.v1.TableUpdate",
      [ "1 id uint64"
        "2 state replication.v1.ReplicateResponse"
        "3 commands bytes"
        "4 failure replication.v1.FollowFailure" ]
      "replication.v1.FollowFailure", [ "1 code uint32"; "2 message string" ]
      "replication.v1.Watermarks",
      [ "1 probe uint64"
        "2 received_us sint64"
        "3 time_us sint64"
        "4 changed repeated replication.v1.TableWatermark"
        "5 withdrawn repeated uint64"
        "6 history_id bytes"
        "7 failure replication.v1.FollowFailure"
        "120 epoch mvcc.v1.SiteEpoch" ]
      "replication.v1.TableWatermark", [ "1 incarnation uint64"; "2 revision uint64"; "3 chain_hash bytes"; "4 time_us optional sint64" ]
      "replication.v1.ReplicateRequest",
      [ "1 table bytes"
        "2 leader_index uint64"
        "100 follow bool"
        "101 history_id bytes"
        "102 incarnation uint64"
        "103 chain_hash bytes"
        "104 for_promotion bool"
        "120 followed_epoch mvcc.v1.SiteEpoch"
        "121 table_epoch mvcc.v1.SiteEpoch" ]
      "replication.v1.ReplicateResponse",
      [ "1 commands_response oneof response replication.v1.ReplicateCommandsResponse"
        "2 error_response oneof response replication.v1.ReplicateErrResponse"
        "8 leader_index uint64"
        "100 history_id bytes"
        "101 incarnation uint64"
        "102 behind_bytes uint64"
        "103 compacted uint64"
        "104 staged bool" ]
      "replication.v1.ReplicateCommandsResponse", [ "1 commands repeated replication.v1.ReplicateCommand" ]
      "replication.v1.ReplicateCommand",
      [ "1 leader_index uint64"; "2 command mvcc.v1.Command"; "100 trace bytes"; "101 origin replication.v1.WriteOrigin" ]
      "replication.v1.WriteOrigin", [ "1 author string"; "2 time_ms int64"; "3 message string" ]
      "replication.v1.ReplicateErrResponse", [ "1 error replication.v1.ReplicateError" ]

      "maintenance.v1.BackupRequest", [ "1 table bytes" ]
      "maintenance.v1.RestoreMessage", [ "1 info oneof data maintenance.v1.RestoreInfo"; "2 chunk oneof data replication.v1.SnapshotChunk" ]
      "maintenance.v1.RestoreInfo", [ "1 table bytes" ]
      "maintenance.v1.RestoreResponse", []
      "maintenance.v1.ResetRequest", [ "1 table bytes"; "2 reset_all bool" ]
      "maintenance.v1.ResetResponse", []
      "mvccpb.KeyValue",
      [ "1 key bytes"
        "2 create_revision int64"
        "3 mod_revision int64"
        "4 version int64"
        "5 value bytes"
        "6 lease int64" ]
      "mvccpb.Event", [ "1 type mvccpb.Event.EventType"; "2 kv mvccpb.KeyValue"; "3 prev_kv mvccpb.KeyValue" ]
      "etcdserverpb.ResponseHeader", [ "1 cluster_id uint64"; "2 member_id uint64"; "3 revision int64"; "4 raft_term uint64" ]
      "etcdserverpb.RangeRequest",
      [ "1 key bytes"
        "2 range_end bytes"
        "3 limit int64"
        "4 revision int64"
        "5 sort_order etcdserverpb.RangeRequest.SortOrder"
        "6 sort_target etcdserverpb.RangeRequest.SortTarget"
        "7 serializable bool"
        "8 keys_only bool"
        "9 count_only bool"
        "10 min_mod_revision int64"
        "11 max_mod_revision int64"
        "12 min_create_revision int64"
        "13 max_create_revision int64" ]
      "etcdserverpb.RangeResponse",
      [ "1 header etcdserverpb.ResponseHeader"; "2 kvs repeated mvccpb.KeyValue"; "3 more bool"; "4 count int64" ]
      "etcdserverpb.PutRequest",
      [ "1 key bytes"; "2 value bytes"; "3 lease int64"; "4 prev_kv bool"; "5 ignore_value bool"; "6 ignore_lease bool" ]
      "etcdserverpb.PutResponse", [ "1 header etcdserverpb.ResponseHeader"; "2 prev_kv mvccpb.KeyValue" ]
      "etcdserverpb.DeleteRangeRequest", [ "1 key bytes"; "2 range_end bytes"; "3 prev_kv bool" ]
      "etcdserverpb.DeleteRangeResponse",
      [ "1 header etcdserverpb.ResponseHeader"; "2 deleted int64"; "3 prev_kvs repeated mvccpb.KeyValue" ]
      "etcdserverpb.RequestOp",
      [ "1 request_range oneof request etcdserverpb.RangeRequest"
        "2 request_put oneof request etcdserverpb.PutRequest"
        "3 request_delete_range oneof request etcdserverpb.DeleteRangeRequest"
        "4 request_txn oneof request etcdserverpb.TxnRequest" ]
      "etcdserverpb.ResponseOp",
      [ "1 response_range oneof response etcdserverpb.RangeResponse"
        "2 response_put oneof response etcdserverpb.PutResponse"
        "3 response_delete_range oneof response etcdserverpb.DeleteRangeResponse"
        "4 response_txn oneof response etcdserverpb.TxnResponse" ]
      "etcdserverpb.Compare",
      [ "1 result etcdserverpb.Compare.CompareResult"
        "2 target etcdserverpb.Compare.CompareTarget"
        "3 key bytes"
        "4 version oneof target_union int64"
        "5 create_revision oneof target_union int64"
        "6 mod_revision oneof target_union int64"
        "7 value oneof target_union bytes"
        "8 lease oneof target_union int64"
        "64 range_end bytes" ]
      "etcdserverpb.TxnRequest",
      [ "1 compare repeated etcdserverpb.Compare"
        "2 success repeated etcdserverpb.RequestOp"
        "3 failure repeated etcdserverpb.RequestOp" ]
      "etcdserverpb.TxnResponse",
      [ "1 header etcdserverpb.ResponseHeader"; "2 succeeded bool"; "3 responses repeated etcdserverpb.ResponseOp" ]
      "etcdserverpb.CompactionRequest", [ "1 revision int64"; "2 physical bool" ]
      "etcdserverpb.CompactionResponse", [ "1 header etcdserverpb.ResponseHeader" ]
      "etcdserverpb.WatchRequest",
      [ "1 create_request oneof request_union etcdserverpb.WatchCreateRequest"
        "2 cancel_request oneof request_union etcdserverpb.WatchCancelRequest"
        "3 progress_request oneof request_union etcdserverpb.WatchProgressRequest" ]
      "etcdserverpb.WatchCreateRequest",
      [ "1 key bytes"
        "2 range_end bytes"
        "3 start_revision int64"
        "4 progress_notify bool"
        "5 filters repeated etcdserverpb.WatchCreateRequest.FilterType"
        "6 prev_kv bool"
        "7 watch_id int64"
        "8 fragment bool" ]
      "etcdserverpb.WatchCancelRequest", [ "1 watch_id int64" ]
      "etcdserverpb.WatchProgressRequest", []
      "etcdserverpb.WatchResponse",
      [ "1 header etcdserverpb.ResponseHeader"
        "2 watch_id int64"
        "3 created bool"
        "4 canceled bool"
        "5 compact_revision int64"
        "6 cancel_reason string"
        "7 fragment bool"
        "11 events repeated mvccpb.Event" ]
      "etcdserverpb.LeaseGrantRequest", [ "1 TTL int64"; "2 ID int64" ]
      "etcdserverpb.LeaseGrantResponse", [ "1 header etcdserverpb.ResponseHeader"; "2 ID int64"; "3 TTL int64"; "4 error string" ]
      "etcdserverpb.LeaseRevokeRequest", [ "1 ID int64" ]
      "etcdserverpb.LeaseRevokeResponse", [ "1 header etcdserverpb.ResponseHeader" ]
      "etcdserverpb.LeaseKeepAliveRequest", [ "1 ID int64" ]
      "etcdserverpb.LeaseKeepAliveResponse", [ "1 header etcdserverpb.ResponseHeader"; "2 ID int64"; "3 TTL int64" ]
      "etcdserverpb.LeaseTimeToLiveRequest", [ "1 ID int64"; "2 keys bool" ]
      "etcdserverpb.LeaseTimeToLiveResponse",
      [ "1 header etcdserverpb.ResponseHeader"; "2 ID int64"; "3 TTL int64"; "4 grantedTTL int64"; "5 keys repeated bytes" ]
      "etcdserverpb.LeaseLeasesRequest", []
      "etcdserverpb.LeaseStatus", [ "1 ID int64" ]
      "etcdserverpb.LeaseLeasesResponse", [ "1 header etcdserverpb.ResponseHeader"; "2 leases repeated etcdserverpb.LeaseStatus" ]
      "etcdserverpb.Member",
      [ "1 ID uint64"; "2 name string"; "3 peerURLs repeated string"; "4 clientURLs repeated string"; "5 isLearner bool" ]
      "etcdserverpb.MemberListRequest", [ "1 linearizable bool" ]
      "etcdserverpb.MemberListResponse", [ "1 header etcdserverpb.ResponseHeader"; "2 members repeated etcdserverpb.Member" ]
      "etcdserverpb.AlarmRequest",
      [ "1 action etcdserverpb.AlarmRequest.AlarmAction"; "2 memberID uint64"; "3 alarm etcdserverpb.AlarmType" ]
      "etcdserverpb.AlarmMember", [ "1 memberID uint64"; "2 alarm etcdserverpb.AlarmType" ]
      "etcdserverpb.AlarmResponse", [ "1 header etcdserverpb.ResponseHeader"; "2 alarms repeated etcdserverpb.AlarmMember" ]
      "etcdserverpb.SnapshotRequest", []
      "etcdserverpb.SnapshotResponse", [ "1 header etcdserverpb.ResponseHeader"; "2 remaining_bytes uint64"; "3 blob bytes" ]
      "etcdserverpb.MoveLeaderRequest", [ "1 targetID uint64" ]
      "etcdserverpb.MoveLeaderResponse", [ "1 header etcdserverpb.ResponseHeader" ]
      "etcdserverpb.StatusRequest", []
      "etcdserverpb.StatusResponse",
      [ "1 header etcdserverpb.ResponseHeader"
        "2 version string"
        "3 dbSize int64"
        "4 leader uint64"
        "5 raftIndex uint64"
        "6 raftTerm uint64"
        "7 raftAppliedIndex uint64"
        "8 errors repeated string"
        "9 dbSizeInUse int64"
        "10 isLearner bool" ]
      "etcdserverpb.DefragmentRequest", []
      "etcdserverpb.DefragmentResponse", [ "1 header etcdserverpb.ResponseHeader" ]
      "etcdserverpb.HashRequest", []
      "etcdserverpb.HashResponse", [ "1 header etcdserverpb.ResponseHeader"; "2 hash uint32" ]
      "etcdserverpb.HashKVRequest", [ "1 revision int64" ]
      "etcdserverpb.HashKVResponse", [ "1 header etcdserverpb.ResponseHeader"; "2 hash uint32"; "3 compact_revision int64" ]
      "etcdserverpb.AuthStatusRequest", []
      "etcdserverpb.AuthStatusResponse", [ "1 header etcdserverpb.ResponseHeader"; "2 enabled bool"; "3 authRevision uint64" ]
      "etcdserverpb.AuthenticateRequest", [ "1 name string"; "2 password string" ]
      "etcdserverpb.AuthenticateResponse", [ "1 header etcdserverpb.ResponseHeader"; "2 token string" ]
      "v3lockpb.LockRequest", [ "1 name bytes"; "2 lease int64" ]
      "v3lockpb.LockResponse", [ "1 header etcdserverpb.ResponseHeader"; "2 key bytes" ]
      "v3lockpb.UnlockRequest", [ "1 key bytes" ]
      "v3lockpb.UnlockResponse", [ "1 header etcdserverpb.ResponseHeader" ]
      "v3electionpb.CampaignRequest", [ "1 name bytes"; "2 lease int64"; "3 value bytes" ]
      "v3electionpb.CampaignResponse", [ "1 header etcdserverpb.ResponseHeader"; "2 leader v3electionpb.LeaderKey" ]
      "v3electionpb.LeaderKey", [ "1 name bytes"; "2 key bytes"; "3 rev int64"; "4 lease int64" ]
      "v3electionpb.LeaderRequest", [ "1 name bytes" ]
      "v3electionpb.LeaderResponse", [ "1 header etcdserverpb.ResponseHeader"; "2 kv mvccpb.KeyValue" ]
      "v3electionpb.ResignRequest", [ "1 leader v3electionpb.LeaderKey" ]
      "v3electionpb.ResignResponse", [ "1 header etcdserverpb.ResponseHeader" ]
      "v3electionpb.ProclaimRequest", [ "1 leader v3electionpb.LeaderKey"; "2 value bytes" ]
      "v3electionpb.ProclaimResponse", [ "1 header etcdserverpb.ResponseHeader" ]
      "regatta.v1ext.EtcdCall",
      [ "1 table bytes"
        "2 range oneof call etcdserverpb.RangeRequest"
        "3 put oneof call etcdserverpb.PutRequest"
        "4 delete_range oneof call etcdserverpb.DeleteRangeRequest"
        "5 txn oneof call etcdserverpb.TxnRequest"
        "6 compact oneof call etcdserverpb.CompactionRequest"
        "7 lease_grant oneof call etcdserverpb.LeaseGrantRequest"
        "8 lease_revoke oneof call etcdserverpb.LeaseRevokeRequest"
        "9 lease_keep_alive oneof call etcdserverpb.LeaseKeepAliveRequest"
        "10 lease_time_to_live oneof call etcdserverpb.LeaseTimeToLiveRequest"
        "11 lease_leases oneof call etcdserverpb.LeaseLeasesRequest"
        "12 more_leases repeated int64" ]
      "regatta.v1ext.EtcdReply",
      [ "1 header regatta.v1.ResponseHeader"
        "2 range oneof reply etcdserverpb.RangeResponse"
        "3 put oneof reply etcdserverpb.PutResponse"
        "4 delete_range oneof reply etcdserverpb.DeleteRangeResponse"
        "5 txn oneof reply etcdserverpb.TxnResponse"
        "6 compact oneof reply etcdserverpb.CompactionResponse"
        "7 lease_grant oneof reply etcdserverpb.LeaseGrantResponse"
        "8 lease_revoke oneof reply etcdserverpb.LeaseRevokeResponse"
        "9 lease_keep_alive oneof reply etcdserverpb.LeaseKeepAliveResponse"
        "10 lease_time_to_live oneof reply etcdserverpb.LeaseTimeToLiveResponse"
        "11 lease_leases oneof reply etcdserverpb.LeaseLeasesResponse"
        "12 error oneof reply regatta.v1ext.EtcdError"
        "13 more_ttls repeated int64" ]
      "regatta.v1ext.EtcdError", [ "1 code int32"; "2 message string"; "3 kind int32"; "4 reason string" ]
      "regatta.v1ext.ReleasePlan",
      [ "1 rings repeated regatta.v1ext.RingPlan"
        "2 checks repeated regatta.v1ext.ReleaseCheck"
        "3 thresholds regatta.v1ext.ReleaseThresholds"
        "4 guards regatta.v1ext.ReleaseGuards"
        "5 hotfix_keys repeated bytes"
        "6 webhook regatta.v1ext.ReleaseWebhook"
        "7 second_person bool" ]
      "regatta.v1ext.ReleaseWebhook", [ "1 url string"; "2 line uint32" ]
      "regatta.v1ext.RingPlan",
      [ "1 name string"
        "2 sites repeated string"
        "3 bake_ms uint64"
        "4 approve bool"
        "5 line uint32"
        "6 deadline_ms uint64" ]
      "regatta.v1ext.ReleaseCheck",
      [ "1 http oneof source string"
        "2 prometheus oneof source string"
        "3 query string"
        "4 line uint32"
        "5 min optional double"
        "6 max optional double"
        "7 allowed_failures uint32" ]
      "regatta.v1ext.ReleaseThresholds",
      [ "1 min_sites_percent optional uint32"
        "2 max_rejections uint32"
        "3 max_lost_watchers_percent optional uint32"
        "4 line uint32"
        "5 min_readers optional uint32" ]
      "regatta.v1ext.ReleaseGuards",
      [ "1 max_growth_percent optional uint32"
        "2 max_deleted_percent optional uint32"
        "3 schemas repeated regatta.v1ext.ValueSchema"
        "4 line uint32" ]
      "regatta.v1ext.ValueSchema", [ "1 prefix bytes"; "2 schema string"; "3 line uint32" ]
      "regatta.v1ext.InitReleasesRequest", [ "1 table string"; "2 plan regatta.v1ext.ReleasePlan" ]
      "regatta.v1ext.RemoveReleasesRequest", [ "1 table string"; "2 discard_draft bool" ]
      "regatta.v1ext.RemoveReleasesResponse", []
      "regatta.v1ext.ReleaseDiffRequest",
      [ "1 table string"
        "2 release oneof subject int64"
        "3 rollback_to oneof subject int64"
        "4 after_key bytes"
        "5 limit uint32" ]
      "regatta.v1ext.ReleaseDiff",
      [ "1 changes repeated regatta.v1ext.ValueChange"
        "2 more bool"
        "3 counts regatta.v1ext.ChangeCounts"
        "4 draft_revision int64"
        "5 violations repeated string"
        "6 warnings repeated string"
        "7 repeated_failure string"
        "8 rollback_to int64" ]
      "regatta.v1ext.ValueChange", [ "1 key bytes"; "2 before optional bytes"; "3 after optional bytes"; "4 has_failed bool" ]
      "regatta.v1ext.ChangeCounts", [ "1 added int32"; "2 changed int32"; "3 deleted int32" ]
      "regatta.v1ext.StartReleaseRequest", [ "1 table string"; "2 draft_revision int64"; "3 override_guards bool"; "4 insist bool" ]
      "regatta.v1ext.RollbackRequest", [ "1 table string"; "2 to int64"; "3 now bool" ]
      "regatta.v1ext.ReleaseStepRequest", [ "1 table string"; "2 release int64"; "3 ring string" ]
      "regatta.v1ext.HotfixRequest", [ "1 table string"; "2 keys repeated regatta.v1ext.Hotfix"; "3 lift bool" ]
      "regatta.v1ext.Hotfix",
      [ "1 key bytes"
        "2 value optional bytes"
        "3 id int64"
        "4 draft_revision int64"
        "5 missed_draft bool"
        "6 is_lifted bool" ]
      "regatta.v1ext.ReleaseStatusRequest", [ "1 table string" ]
      "regatta.v1ext.AcknowledgeRequest",
      [ "1 table string"; "2 revision int64"; "3 application string"; "4 rejected bool"; "5 reason string" ]
      "regatta.v1ext.AcknowledgeResponse", [ "1 release int64"; "2 precedes_rollback bool" ]
      "regatta.v1ext.ReleaseStatus",
      [ "1 table string"
        "2 plan regatta.v1ext.ReleasePlan"
        "3 phase regatta.v1ext.ReleasePhase"
        "4 stable int64"
        "5 release int64"
        "6 ring string"
        "7 judgement regatta.v1ext.Judgement"
        "8 rings repeated regatta.v1ext.RingStatus"
        "9 releases repeated regatta.v1ext.Release"
        "10 hotfixes repeated regatta.v1ext.Hotfix"
        "11 log repeated regatta.v1ext.ReleaseEvent"
        "12 revision int64"
        "13 webhook regatta.v1ext.WebhookStatus"
        "14 deadline_ms int64"
        "15 is_stuck bool"
        "16 is_approved bool"
        "17 bake_ms uint64" ]
      "regatta.v1ext.WebhookStatus", [ "1 pending int32"; "2 dropped int64"; "3 problem string" ]
      "regatta.v1ext.RingStatus", [ "1 name string"; "2 release int64"; "3 sites repeated regatta.v1ext.RingSite" ]
      "regatta.v1ext.RingSite", [ "1 name string"; "2 release int64"; "3 is_current bool"; "4 is_silent bool" ]
      "regatta.v1ext.Judgement",
      [ "1 verdict regatta.v1ext.ReleaseVerdict"
        "2 since_ms int64"
        "3 evidence repeated regatta.v1ext.Evidence"
        "4 is_held bool" ]
      "regatta.v1ext.Evidence",
      [ "1 kind regatta.v1ext.Evidence.Kind"
        "2 ring string"
        "3 verdict regatta.v1ext.ReleaseVerdict"
        "4 detail string"
        "5 is_pending bool" ]
      "regatta.v1ext.Release",
      [ "1 id int64"
        "2 state regatta.v1ext.Release.State"
        "3 author string"
        "4 message string"
        "5 started_ms int64"
        "6 counts regatta.v1ext.ChangeCounts"
        "7 draft_revision int64"
        "8 rollback_to int64"
        "9 overridden repeated string"
        "10 is_insisted bool"
        "11 is_rolled_back bool"
        "12 warnings repeated string" ]
      "regatta.v1ext.ReleaseEvent",
      [ "1 kind regatta.v1ext.ReleaseEvent.Kind"
        "2 time_ms int64"
        "3 release int64"
        "4 ring string"
        "5 author optional string"
        "6 message string"
        "7 sequence int64"
        "8 rollback_to int64" ]
      "regatta.peer.Decision",
      [ "1 table string"
        "2 mark int64"
        "3 planned int64"
        "4 history_break int64"
        "5 plan regatta.v1ext.ReleasePlan"
        "6 rings repeated regatta.peer.RingTarget"
        "7 phase regatta.v1ext.ReleasePhase"
        "8 stable int64"
        "9 release int64"
        "10 ring string"
        "11 judgement regatta.v1ext.Judgement"
        "12 releases repeated regatta.v1ext.Release"
        "13 hotfixes repeated regatta.v1ext.Hotfix"
        "14 log repeated regatta.v1ext.ReleaseEvent"
        "15 aborted repeated int64"
        "16 epoch int64"
        "17 webhook regatta.peer.WebhookCursor"
        "19 deadline_ms int64"
        "20 is_approved bool"
        "21 is_reported_stuck bool"
        "22 kept regatta.peer.KeptEvidence"
        "23 failures repeated regatta.peer.FailedRelease"
        "24 removable_draft optional int64" ]
      "regatta.peer.WebhookCursor", [ "1 done int64"; "2 dropped int64"; "3 problem string" ]
      "regatta.peer.KeptEvidence",
      [ "1 release int64"
        "2 silent_sites repeated string"
        "3 rejections repeated regatta.peer.KeptRejection"
        "4 readers repeated regatta.peer.ExpectedReaders"
        "5 denied map<string, regatta.v1ext.Rejection>"
        "6 read_ranges repeated regatta.v1ext.ReadRange"
        "7 suspects repeated bytes" ]
      "regatta.peer.KeptRejection", [ "1 ring string"; "2 site string"; "3 rejection regatta.v1ext.Rejection" ]
      "regatta.peer.ExpectedReaders",
      [ "1 ring string"; "2 group uint32"; "3 counts map<string, uint32>"; "4 missing uint32"; "5 excused uint32" ]
      "regatta.peer.FailedRelease", [ "1 id int64"; "2 ending string" ]
      "regatta.peer.ChangeHashes", [ "1 values map<fixed64, fixed64>"; "2 read_ranges repeated regatta.v1ext.ReadRange" ]
      "regatta.peer.RingTarget", [ "1 name string"; "2 slot int32"; "3 release int64" ]
      "regatta.peer.RingState",
      [ "1 mark int64"
        "2 release regatta.v1ext.Release"
        "3 aborted repeated int64"
        "4 hotfixes repeated regatta.v1ext.Hotfix"
        "5 since int64" ]
      "regatta.peer.ReleaseChanges", [ "1 changes repeated regatta.v1ext.ValueChange" ]
      "mvcc.v1.ReleaseStep",
      [ "1 before int64"
        "2 slot int32"
        "3 since int64"
        "4 fork int64"
        "5 retracts bool"
        "6 records repeated mvcc.v1.ReleaseStep.Record"
        "7 operations repeated mvcc.v1.RequestOp" ]
      "mvcc.v1.ReleaseStep.Record", [ "1 id int64"; "2 value bytes" ] ]

let private enums =
    [ "regatta.v1.WatchEvent.Type", [ "0 PUT"; "1 DELETE" ]
      "regatta.v1.Following.State",
      [ "0 ELSEWHERE"
        "1 FOLLOWING"
        "2 CATCHING_UP"
        "3 SNAPSHOT"
        "4 LEADER_BEHIND"
        "5 FENCED"
        "6 LEADER_UNREACHABLE"
        "7 REFUSED" ]
      "regatta.v1ext.RevisionAtSite.Presence", [ "0 UNKNOWN"; "1 PRESENT"; "2 ABSENT"; "3 EXCLUDED" ]
      "replication.v1.ReportQuery.Scope", [ "0 ALL"; "1 RECENT"; "2 PATH" ]
      "replication.v1.VoteRequest.Kind", [ "0 QUERY"; "1 RESERVE"; "2 PROMISE" ]
      "regatta.v1ext.SiteNode.State", [ "0 UNKNOWN"; "1 MEMBER"; "2 JOINING"; "3 LEAVING" ]
      "regatta.v1ext.HealthResponse.Verdict", [ "0 UNKNOWN"; "1 HEALTHY"; "2 UNHEALTHY" ]
      "regatta.v1ext.HealthFinding.Kind",
      [ "0 OTHER"
        "1 NO_MAJORITY"
        "2 SITE_SILENT"
        "3 LEADER_SITE_UNREACHABLE"
        "4 NODE_UNREACHABLE"
        "5 NOT_READY"
        "6 DISK_LOW"
        "7 DIVERGED"
        "8 LAGGING"
        "9 ACCESS"
        "10 CERTIFICATE"
        "11 BACKUP"
        "12 SURPLUS_WRITES"
        "13 LOST_WRITES"
        "100 UNCHECKED"
        "101 NO_REPORT"
        "102 NOT_PERMITTED"
        "14 RELEASE_STUCK"
        "15 QUOTA"
        "16 WITNESSES" ]
      "mvcc.v1.Compare.CompareResult", [ "0 EQUAL"; "1 GREATER"; "2 LESS"; "3 NOT_EQUAL" ]
      "mvcc.v1.Compare.CompareTarget", [ "0 VALUE"; "100 VERSION"; "101 CREATE"; "102 MOD"; "103 COUNT" ]
      "mvcc.v1.Command.CommandType",
      [ "0 PUT"; "1 DELETE"; "2 DUMMY"; "3 PUT_BATCH"; "4 DELETE_BATCH"; "5 TXN"; "6 SEQUENCE"; "100 RELEASE" ]
      "regatta.v1.Consistency", [ "0 LOCAL"; "1 SITE"; "2 GLOBAL" ]
      "replication.v1.Table.Type", [ "0 REPLICATED"; "1 LOCAL" ]
      "replication.v1.ReplicateError", [ "0 USE_SNAPSHOT"; "1 LEADER_BEHIND"; "100 DIVERGED" ]
      "mvccpb.Event.EventType", [ "0 PUT"; "1 DELETE" ]
      "etcdserverpb.AlarmType", [ "0 NONE"; "1 NOSPACE"; "2 CORRUPT" ]
      "etcdserverpb.RangeRequest.SortOrder", [ "0 NONE"; "1 ASCEND"; "2 DESCEND" ]
      "etcdserverpb.RangeRequest.SortTarget", [ "0 KEY"; "1 VERSION"; "2 CREATE"; "3 MOD"; "4 VALUE" ]
      "etcdserverpb.Compare.CompareResult", [ "0 EQUAL"; "1 GREATER"; "2 LESS"; "3 NOT_EQUAL" ]
      "etcdserverpb.Compare.CompareTarget", [ "0 VERSION"; "1 CREATE"; "2 MOD"; "3 VALUE"; "4 LEASE" ]
      "etcdserverpb.WatchCreateRequest.FilterType", [ "0 NOPUT"; "1 NODELETE" ]
      "etcdserverpb.AlarmRequest.AlarmAction", [ "0 GET"; "1 ACTIVATE"; "2 DEACTIVATE" ]
      "regatta.v1ext.ReleasePhase",
      [ "0 RELEASE_PHASE_IDLE"
        "1 RELEASE_PHASE_BAKING"
        "2 RELEASE_PHASE_AWAITING_APPROVAL"
        "3 RELEASE_PHASE_PAUSED"
        "4 RELEASE_PHASE_INTERRUPTED"
        "5 RELEASE_PHASE_REMOVING" ]
      "regatta.v1ext.ReleaseVerdict", [ "0 RELEASE_VERDICT_UNKNOWN"; "1 RELEASE_VERDICT_PASS"; "2 RELEASE_VERDICT_FAIL" ]
      "regatta.v1ext.Evidence.Kind", [ "0 SITES"; "1 APPLICATIONS"; "2 READERS"; "3 CHECK"; "4 PROOF" ]
      "regatta.v1ext.Release.State", [ "0 IN_PROGRESS"; "1 COMPLETED"; "2 ABORTED" ]
      "regatta.v1ext.ReleaseEvent.Kind",
      [ "0 PLANNED"
        "1 STARTED"
        "2 PASSED"
        "3 PROMOTED"
        "4 COMPLETED"
        "5 PAUSED"
        "6 RESUMED"
        "7 ABORTED"
        "8 HOTFIXED"
        "9 INTERRUPTED"
        "10 APPROVED"
        "11 HELD"
        "12 STUCK"
        "13 LIFTED" ] ]

let private services =
    [ "regatta.v1.KV",
      [ "Range(regatta.v1.RangeRequest) -> regatta.v1.RangeResponse"
        "IterateRange(regatta.v1.RangeRequest) -> stream regatta.v1.RangeResponse"
        "Put(regatta.v1.PutRequest) -> regatta.v1.PutResponse"
        "DeleteRange(regatta.v1.DeleteRangeRequest) -> regatta.v1.DeleteRangeResponse"
        "Txn(regatta.v1.TxnRequest) -> regatta.v1.TxnResponse"
        "Watch(stream regatta.v1.WatchRequest) -> stream regatta.v1.WatchResponse" ]
      "regatta.v1.Cluster",
      [ "MemberList(regatta.v1.MemberListRequest) -> regatta.v1.MemberListResponse"
        "Status(regatta.v1.StatusRequest) -> regatta.v1.StatusResponse" ]
      "regatta.v1.Tables",
      [ "Create(regatta.v1.CreateTableRequest) -> regatta.v1.CreateTableResponse"
        "Delete(regatta.v1.DeleteTableRequest) -> regatta.v1.DeleteTableResponse"
        "List(regatta.v1.ListTablesRequest) -> regatta.v1.ListTablesResponse" ]
      "regatta.v1ext.Site",
      [ "MoveLeader(regatta.v1ext.MoveLeaderRequest) -> regatta.v1ext.MoveLeaderResponse"
        "TableHash(regatta.v1ext.TableHashRequest) -> regatta.v1ext.TableHashResponse"
        "Following(regatta.v1ext.FollowingRequest) -> regatta.v1ext.FollowingResponse"
        "Adopt(regatta.v1ext.AdoptRequest) -> regatta.v1ext.AdoptResponse"
        "Promote(regatta.v1ext.PromoteRequest) -> regatta.v1ext.PromoteResponse"
        "PlanPromotion(regatta.v1ext.PlanPromotionRequest) -> regatta.v1ext.PromotionPlan"
        "Witnesses(regatta.v1ext.WitnessesRequest) -> regatta.v1ext.WitnessesResponse"
        "ChangeNode(regatta.v1ext.ChangeNodeRequest) -> regatta.v1ext.ChangeNodeResponse"
        "Nodes(regatta.v1ext.NodesRequest) -> regatta.v1ext.NodesResponse"
        "Surplus(regatta.v1ext.SurplusRequest) -> stream regatta.v1ext.SurplusResponse"
        "Sites(regatta.v1ext.SitesRequest) -> regatta.v1ext.SitesResponse"
        "Health(regatta.v1ext.HealthRequest) -> regatta.v1ext.HealthResponse"
        "HotKeys(regatta.v1ext.HotKeysRequest) -> regatta.v1ext.HotKeysResponse"
        "RevisionSites(regatta.v1ext.RevisionSitesRequest) -> regatta.v1ext.RevisionSitesResponse"
        "RecentMetrics(regatta.v1ext.RecentMetricsRequest) -> regatta.v1ext.RecentMetricsResponse" ]
      "regatta.v1ext.Backup",
      [ "Copy(stream regatta.v1ext.CopyRequest) -> stream regatta.v1ext.CopyResponse"
        "Restore(stream regatta.v1ext.RestoreRequest) -> stream regatta.v1ext.RestoreResponse"
        "CopyCatalogue(regatta.v1ext.CopyCatalogueRequest) -> regatta.v1ext.CatalogueCopy"
        "RestoreAccess(regatta.v1ext.RestoreAccessRequest) -> regatta.v1ext.RestoreAccessResponse" ]
      "regatta.v1ext.History",
      [ "Compare(regatta.v1ext.PastState) -> stream regatta.v1ext.CompareResponse"
        "Revert(regatta.v1ext.PastState) -> regatta.v1ext.RevertResponse"
        "Purge(regatta.v1ext.PurgeRequest) -> regatta.v1ext.PurgeResponse"
        "Key(regatta.v1ext.KeyHistoryRequest) -> stream regatta.v1ext.KeyHistoryResponse" ]
      "regatta.v1ext.Quotas",
      [ "SetSize(regatta.v1ext.SizeQuota) -> regatta.v1ext.QuotaChanged"
        "SetRate(regatta.v1ext.WriteRate) -> regatta.v1ext.QuotaChanged"
        "List(regatta.v1ext.ListQuotasRequest) -> regatta.v1ext.QuotaList" ]
      "regatta.v1ext.Import",
      [ "Status(regatta.v1ext.ImportStatusRequest) -> regatta.v1ext.ImportStatus"
        "Load(stream regatta.v1ext.ImportLoadRequest) -> stream regatta.v1ext.ImportStatus"
        "Apply(stream regatta.v1ext.ImportApplyRequest) -> stream regatta.v1ext.ImportStatus"
        "Finish(regatta.v1ext.ImportFinishRequest) -> regatta.v1ext.ImportStatus" ]
      "regatta.v1ext.Leases",
      [ "Grant(regatta.v1ext.GrantLeaseRequest) -> regatta.v1ext.LeaseInfo"
        "Renew(regatta.v1ext.LeaseRequest) -> regatta.v1ext.LeaseInfo"
        "Revoke(regatta.v1ext.LeaseRequest) -> regatta.v1ext.RevokeLeaseResponse"
        "Get(regatta.v1ext.LeaseRequest) -> regatta.v1ext.LeaseInfo"
        "List(regatta.v1ext.ListLeasesRequest) -> regatta.v1ext.ListLeasesResponse"
        "Lock(regatta.v1ext.LockRequest) -> regatta.v1ext.LockResponse" ]
      "replication.v1.Invitations", [ "Redeem(replication.v1.RedeemRequest) -> replication.v1.RedeemResponse" ]
      "regatta.v1ext.Access",
      [ "Grant(regatta.v1ext.AccessRule) -> regatta.v1ext.AccessChanged"
        "Revoke(regatta.v1ext.AccessRule) -> regatta.v1ext.AccessChanged"
        "List(regatta.v1ext.ListAccessRequest) -> regatta.v1ext.ListAccessResponse"
        "Invite(regatta.v1ext.InviteRequest) -> regatta.v1ext.InviteResponse"
        "CreateToken(regatta.v1ext.CreateTokenRequest) -> regatta.v1ext.CreateTokenResponse"
        "DeleteTokens(regatta.v1ext.DeleteTokensRequest) -> regatta.v1ext.AccessChanged"
        "SetPlacement(regatta.v1ext.SetPlacementRequest) -> regatta.v1ext.SiteChange"
        "UnsetPlacement(regatta.v1ext.UnsetPlacementRequest) -> regatta.v1ext.SiteChange"
        "ListPlacements(regatta.v1ext.ListPlacementsRequest) -> regatta.v1ext.ListPlacementsResponse"
        "ForgetSite(regatta.v1ext.ForgetSiteRequest) -> regatta.v1ext.SiteChange" ]
      "replication.v1.Metadata",
      [ "Get(replication.v1.MetadataRequest) -> replication.v1.MetadataResponse"
        "Probe(replication.v1.ProbeRequest) -> replication.v1.ProbeResponse"
        "Offer(replication.v1.OfferRequest) -> replication.v1.OfferResponse"
        "Trace(replication.v1.TraceRequest) -> replication.v1.TraceResponse"
        "Meet(replication.v1.Meeting) -> replication.v1.Meeting"
        "Appoint(replication.v1.AppointRequest) -> replication.v1.AppointResponse"
        "Break(replication.v1.BreakRequest) -> replication.v1.BreakResponse"
        "SendReports(replication.v1.ReportBatch) -> replication.v1.ReportReceipt"
        "ListReports(replication.v1.ReportQuery) -> replication.v1.ReportList"
        "Inventory(replication.v1.InventoryRequest) -> replication.v1.InventoryResponse"
        "Revoke(replication.v1.RevokeRequest) -> replication.v1.RevokeResponse"
        "Vote(replication.v1.VoteRequest) -> replication.v1.VoteResponse" ]
      "replication.v1.Snapshot",
      [ "Stream(replication.v1.SnapshotRequest) -> stream replication.v1.SnapshotChunk"
        "Files(replication.v1.FilesRequest) -> replication.v1.FilesResponse" ]
      "replication.v1.Log",
      [ "Replicate(replication.v1.ReplicateRequest) -> stream replication.v1.ReplicateResponse"
        "Follow(stream replication.v1.FollowRequest) -> stream replication.v1.FollowResponse" ]
      "maintenance.v1.Maintenance",
      [ "Backup(maintenance.v1.BackupRequest) -> stream replication.v1.SnapshotChunk"
        "Restore(stream maintenance.v1.RestoreMessage) -> maintenance.v1.RestoreResponse"
        "Reset(maintenance.v1.ResetRequest) -> maintenance.v1.ResetResponse" ]
      "etcdserverpb.KV",
      [ "Range(etcdserverpb.RangeRequest) -> etcdserverpb.RangeResponse"
        "Put(etcdserverpb.PutRequest) -> etcdserverpb.PutResponse"
        "DeleteRange(etcdserverpb.DeleteRangeRequest) -> etcdserverpb.DeleteRangeResponse"
        "Txn(etcdserverpb.TxnRequest) -> etcdserverpb.TxnResponse"
        "Compact(etcdserverpb.CompactionRequest) -> etcdserverpb.CompactionResponse" ]
      "etcdserverpb.Watch", [ "Watch(stream etcdserverpb.WatchRequest) -> stream etcdserverpb.WatchResponse" ]
      "etcdserverpb.Lease",
      [ "LeaseGrant(etcdserverpb.LeaseGrantRequest) -> etcdserverpb.LeaseGrantResponse"
        "LeaseRevoke(etcdserverpb.LeaseRevokeRequest) -> etcdserverpb.LeaseRevokeResponse"
        "LeaseKeepAlive(stream etcdserverpb.LeaseKeepAliveRequest) -> stream etcdserverpb.LeaseKeepAliveResponse"
        "LeaseTimeToLive(etcdserverpb.LeaseTimeToLiveRequest) -> etcdserverpb.LeaseTimeToLiveResponse"
        "LeaseLeases(etcdserverpb.LeaseLeasesRequest) -> etcdserverpb.LeaseLeasesResponse" ]
      "etcdserverpb.Cluster", [ "MemberList(etcdserverpb.MemberListRequest) -> etcdserverpb.MemberListResponse" ]
      "etcdserverpb.Maintenance",
      [ "Alarm(etcdserverpb.AlarmRequest) -> etcdserverpb.AlarmResponse"
        "Status(etcdserverpb.StatusRequest) -> etcdserverpb.StatusResponse"
        "Defragment(etcdserverpb.DefragmentRequest) -> etcdserverpb.DefragmentResponse"
        "Hash(etcdserverpb.HashRequest) -> etcdserverpb.HashResponse"
        "HashKV(etcdserverpb.HashKVRequest) -> etcdserverpb.HashKVResponse"
        "Snapshot(etcdserverpb.SnapshotRequest) -> stream etcdserverpb.SnapshotResponse"
        "MoveLeader(etcdserverpb.MoveLeaderRequest) -> etcdserverpb.MoveLeaderResponse" ]
      "etcdserverpb.Auth",
      [ "AuthStatus(etcdserverpb.AuthStatusRequest) -> etcdserverpb.AuthStatusResponse"
        "Authenticate(etcdserverpb.AuthenticateRequest) -> etcdserverpb.AuthenticateResponse" ]
      "v3lockpb.Lock",
      [ "Lock(v3lockpb.LockRequest) -> v3lockpb.LockResponse"; "Unlock(v3lockpb.UnlockRequest) -> v3lockpb.UnlockResponse" ]
      "v3electionpb.Election",
      [ "Campaign(v3electionpb.CampaignRequest) -> v3electionpb.CampaignResponse"
        "Proclaim(v3electionpb.ProclaimRequest) -> v3electionpb.ProclaimResponse"
        "Leader(v3electionpb.LeaderRequest) -> v3electionpb.LeaderResponse"
        "Observe(v3electionpb.LeaderRequest) -> stream v3electionpb.LeaderResponse"
        "Resign(v3electionpb.ResignRequest) -> v3electionpb.ResignResponse" ]
      "regatta.v1ext.Etcd", [ "Call(regatta.v1ext.EtcdCall) -> regatta.v1ext.EtcdReply" ]
      "regatta.v1ext.Releases",
      [ "Init(regatta.v1ext.InitReleasesRequest) -> regatta.v1ext.ReleaseStatus"
        "Remove(regatta.v1ext.RemoveReleasesRequest) -> regatta.v1ext.RemoveReleasesResponse"
        "Diff(regatta.v1ext.ReleaseDiffRequest) -> regatta.v1ext.ReleaseDiff"
        "Start(regatta.v1ext.StartReleaseRequest) -> regatta.v1ext.ReleaseStatus"
        "Rollback(regatta.v1ext.RollbackRequest) -> regatta.v1ext.ReleaseStatus"
        "Approve(regatta.v1ext.ReleaseStepRequest) -> regatta.v1ext.ReleaseStatus"
        "Promote(regatta.v1ext.ReleaseStepRequest) -> regatta.v1ext.ReleaseStatus"
        "Pause(regatta.v1ext.ReleaseStepRequest) -> regatta.v1ext.ReleaseStatus"
        "Resume(regatta.v1ext.ReleaseStepRequest) -> regatta.v1ext.ReleaseStatus"
        "Abort(regatta.v1ext.ReleaseStepRequest) -> regatta.v1ext.ReleaseStatus"
        "Hotfix(regatta.v1ext.HotfixRequest) -> regatta.v1ext.ReleaseStatus"
        "Status(regatta.v1ext.ReleaseStatusRequest) -> regatta.v1ext.ReleaseStatus"
        "Acknowledge(regatta.v1ext.AcknowledgeRequest) -> regatta.v1ext.AcknowledgeResponse" ] ]

/// The compiled files, each after those that it imports.
let files =
    [ Regatta.Protocol.Etcd.EtcdMvccReflection.Descriptor
      Regatta.Protocol.Etcd.EtcdReflection.Descriptor
      Regatta.Protocol.Etcd.EtcdLockReflection.Descriptor
      Regatta.Protocol.Etcd.EtcdElectionReflection.Descriptor
      Regatta.Protocol.Mvcc.MvccReflection.Descriptor
      Regatta.Protocol.V1.RegattaReflection.Descriptor
      Regatta.Protocol.V1Ext.ReleaseReflection.Descriptor
      Regatta.Protocol.V1Ext.RegattaExtReflection.Descriptor
      Regatta.Protocol.Peer.ReleaseRecordsReflection.Descriptor
      Regatta.Protocol.Replication.ReplicationReflection.Descriptor
      Regatta.Protocol.Replication.JoinReflection.Descriptor
      Regatta.Protocol.Maintenance.MaintenanceReflection.Descriptor ]

let rec private withNested (message: MessageDescriptor) : MessageDescriptor list =
    [
      // A map's entry type is an artefact of the map field, which is checked itself.
      if not (message.GetOptions() <> null && message.GetOptions().MapEntry) then
          yield message

          for nested in message.NestedTypes do
              yield! withNested nested ]

/// Every message type of the files, nested ones too.
let messageTypes (files: FileDescriptor list) =
    [ for file in files do
          for message in file.MessageTypes do
              yield! withNested message ]

let private typeOf (field: FieldDescriptor) =
    match field.FieldType with
    | FieldType.Message -> field.MessageType.FullName
    | FieldType.Enum -> field.EnumType.FullName
    | simple -> (string simple).ToLowerInvariant()

let private describe (field: FieldDescriptor) =
    let kind =
        if field.IsMap then
            let entry = field.MessageType
            $"map<{typeOf (entry.FindFieldByNumber 1)}, {typeOf (entry.FindFieldByNumber 2)}>"
        elif field.IsRepeated then
            $"repeated {typeOf field}"
        elif not (isNull field.RealContainingOneof) then
            $"oneof {field.RealContainingOneof.Name} {typeOf field}"
        elif field.ToProto().Proto3Optional then
            $"optional {typeOf field}"
        else
            typeOf field

    $"{field.FieldNumber} {field.Name} {kind}"

let private compiledMessages files =
    [ for message in messageTypes files -> message.FullName, [ for field in message.Fields.InFieldNumberOrder() -> describe field ] ]

let private compiledEnums files =
    let all =
        [ for file: FileDescriptor in files do
              yield! file.EnumTypes

              for message in messageTypes [ file ] do
                  yield! message.EnumTypes ]

    [ for enum in all -> enum.FullName, [ for value in enum.Values -> $"{value.Number} {value.Name}" ] ]

let private compiledServices files =
    let stream isStream = if isStream then "stream " else ""

    [ for file: FileDescriptor in files do
          for service in file.Services do
              service.FullName,
              [ for m in service.Methods ->
                    $"{m.Name}({stream m.IsClientStreaming}{m.InputType.FullName}) -> {stream m.IsServerStreaming}{m.OutputType.FullName}" ] ]

/// All differences between the tables, in both directions, as messages.
let private differences (expected: (string * string list) list) (compiled: (string * string list) list) =
    let expected, compiled = Map.ofList expected, Map.ofList compiled
    let names = Set.union (Set.ofSeq expected.Keys) (Set.ofSeq compiled.Keys)

    [ for name in names do
          match expected.TryFind name, compiled.TryFind name with
          | Some wanted, Some found ->
              for line in List.except found wanted do
                  $"{name} lacks: {line}"

              for line in List.except wanted found do
                  $"{name} must not have: {line}"
          | Some _, None -> $"{name} is missing"
          | None, Some _ -> $"{name} is not in the table of this test"
          | None, None -> () ]

let private rebuilt (changed: FileDescriptorProto) =
    let protos = [ for file in files -> if file.Name = changed.Name then changed else file.ToProto() ]
    let structProto = WellKnownTypes.StructReflection.Descriptor.ToProto()

    [ for file in FileDescriptor.BuildFromByteStrings(structProto :: protos |> List.map (fun p -> p.ToByteString())) -> file ]
    |> List.filter (fun file -> file.Name <> structProto.Name)

let private everyMessageProto (file: FileDescriptorProto) =
    let rec all (message: DescriptorProto) = message :: List.collect all (List.ofSeq message.NestedType)
    List.collect all (List.ofSeq file.MessageType)

let tests =
    testList
        "wire numbers"
        [ test "every message has exactly the fields, numbers and types of the table" {
              Expect.equal (differences messages (compiledMessages files)) [] "fields"
          }

          test "every enum has exactly the values of the table" { Expect.equal (differences enums (compiledEnums files)) [] "values" }

          test "every service has exactly the methods of the table" {
              Expect.equal (differences services (compiledServices files)) [] "methods"
          }

          test "the files have the names that reflection and Go clients expect" {
              let names = [ for file in files -> file.Name, file.Package ]

              Expect.equal
                  names
                  [ "etcd_mvcc.proto", "mvccpb"
                    "etcd.proto", "etcdserverpb"
                    "etcd_lock.proto", "v3lockpb"
                    "etcd_election.proto", "v3electionpb"
                    "mvcc.proto", "mvcc.v1"
                    "regatta.proto", "regatta.v1"
                    "release.proto", "regatta.v1ext"
                    "regatta_ext.proto", "regatta.v1ext"
                    "release_records.proto", "regatta.peer"
                    "replication.proto", "replication.v1"
                    "join.proto", "replication.v1"
                    "maintenance.proto", "maintenance.v1" ]
                  "names and packages"
          }

          test "a change of any field number is detected" {
              let mutable changes = 0

              for file in files do
                  let count = everyMessageProto (file.ToProto()) |> List.sumBy (fun message -> message.Field.Count)

                  for index in 0 .. Scale.pick 5 1 .. count - 1 do
                      let proto = file.ToProto().Clone()
                      let fields = everyMessageProto proto |> List.collect (fun message -> List.ofSeq message.Field)
                      let field = fields[index]

                      // Map entries must keep their numbers to be map entries at all.
                      if field.Name <> "key" && field.Name <> "value" || field.Number > 2 then
                          field.Number <- field.Number + 1000
                          changes <- changes + 1
                          let found = differences messages (compiledMessages (rebuilt proto))
                          Expect.isNonEmpty found $"{file.Name}: number of {field.Name} changed"

              Expect.isGreaterThan changes 100 "fields tried"
          } ]
