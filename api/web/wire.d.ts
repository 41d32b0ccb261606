/* Written by python -m tests.unit.page_types from api/wire, which documents the fields. */

type Tone = "down" | "warn" | "run" | "done" | "pause" | "left" | "ok";
type Link = "none" | "semi-sync" | "replicates" | "lags" | "delayed" | "stopped" | "cannot connect" | "held" | "group";

interface Session {
  User: string;
  MayChange: boolean;
  WhyNot: string;
  Node: string;
  Version: string;
  URLPrefix: string;
  Time: string;
  ReasonableLagSeconds: number;
  IsAuditKept: boolean;
  Message: string;
}

interface Standing {
  Time: string;
  Node: string;
  ActingNode: string;
  Term: number;
  IsHealthy: boolean;
  Error: string;
  Faults: string[];
  Warnings: string[];
  Impairments: string[];
  LostMembers: string;
  RecoveriesEnabled: boolean;
  RecoveriesOff: string;
  CountUnacknowledged: number;
  RunningOperations: string[];
  Tone: Tone;
  Headline: string;
  HeadlineClusters: string[];
  Detail: string;
  Title: string;
}

interface ClusterState {
  ClusterName: string;
  ClusterAlias: string;
  ClusterId: string;
  State: "No master" | "Recovering" | "No successor" | "Degraded" | "Recovered" | "Lagging" | "Downtime" | "Healthy" | "Writes blocked" | "Writes at risk" | "Unknown" | "No failover";
  Severity: "critical" | "warning" | "info";
  Tone: Tone;
  Rank: number;
  Sentence: string;
  MasterKey: Key;
  MasterName: string;
  IsMasterReachable: boolean;
  CountInstances: number;
  CountFindings: number;
  Findings: FindingState[];
  Running: RunningChange[];
  LagSeconds: number | null;
  IsLagging: boolean;
  LagTrend: (number | null)[];
  Protection: Protection;
  Successor: Successor;
  Untested: string[];
  HasNodeFault: boolean;
  CandidateKey: Key;
  CandidateName: string;
  IsBlocked: boolean;
  HeldBackBy: string;
  RecoveriesOff: string;
  RecoveriesOffDetail: string;
  RecoveryUID: string;
  Flavor: string;
  Versions: string[];
}

interface ServerState {
  InstanceKey: Key;
  Name: string;
  Role: "master" | "co-master" | "intermediate master" | "replica" | "group member" | "old master";
  SourceKey: Key;
  Depth: number;
  CountReplicas: number;
  Tone: Tone;
  Brief: string;
  Sentence: string;
  IsReachable: boolean;
  Link: Link;
  Receiver: "running" | "stopped" | "connecting" | "none" | "unknown";
  Applier: "running" | "stopped" | "connecting" | "none" | "unknown";
  LagSeconds: number | null;
  IsLagging: boolean;
  LagTrend: (number | null)[];
  DelaySeconds: number;
  QueuedTransactions: number | null;
  Error: string;
  IsReadOnly: boolean;
  Version: string;
  Flavor: string;
  DataCenter: string;
  Region: string;
  Environment: string;
  HasBinlog: boolean;
  BinlogFormat: string;
  IsSemiSync: boolean;
  GtidMode: string;
  ErrantGtidSet: string;
  CountErrant: number;
  PromotionRule: string;
  IfMasterDied: string;
  Downtime: DowntimeState | null;
  Maintenance: string;
  Tags: string[];
  Pools: string[];
  ExternalSources: Key[];
  Channels: ChannelState[];
  Group: GroupState | null;
  Moving: Moving;
}

interface RecordedCluster {
  ClusterName: string;
  ClusterAlias: string;
  MasterKey: Key;
  MasterName: string;
  Kind: string;
  Writes: string;
  GtidSet: string;
  RequiredGtids: string;
  Members: RecordedMember[];
  Differences: RecordDifference[];
  Objections: WriteObjection[];
}

interface Target {
  InstanceKey: Key;
  Act: "move" | "take over" | "no";
  Reason: string;
}

interface HistoryEntry {
  Id: number;
  At: string;
  Kind: "recovery" | "finding" | "change" | "node";
  Type: string;
  ClusterName: string;
  ClusterAlias: string;
  InstanceKey: Key;
  RecoveryUID: string;
  Sentence: string;
}

interface Plan {
  Id: string;
  Title: string;
  Verb: string;
  IsDestructive: boolean;
  Cost: string;
  Undo: string;
  Command: string;
  Name: string;
  InstanceKey: Key;
  SuccessorKey: Key;
  Steps: PlanStep[];
  Checks: string[];
  Notes: string[];
}

interface Operation {
  UID: string;
  Name: string;
  InstanceKey: Key;
  SuccessorKey: Key;
  ClusterName: string;
  ClusterAlias: string;
  RequestedBy: string;
  StartTimestamp: string;
  AgeSeconds: number;
  EndTimestamp: string;
  State: "running" | "done" | "failed";
  Errors: string[];
  ProcessingNodeHostname: string;
  Steps: OperationStep[];
}

interface Rehearsal {
  ClusterName: string;
  ClusterAlias: string;
  ClusterId: string;
  MasterKey: Key;
  IsMasterDead: boolean;
  Summary: string;
  Analysis: string;
  SuccessorKey: Key;
  Refusal: string;
  Loss: ExpectedLoss;
  HeldBackBy: RecoveryHindrance[];
  Candidates: CandidateRank[];
  LostReplicas: LostReplica[];
  Steps: RehearsedStep[];
  Notes: string[];
  Successor: Successor;
  Headline: string;
  LossSentence: string;
  OnRequest: string;
  Better: Improvement[];
  Survival: SupposedLoss[];
  Durability: DurabilityState;
}

interface RecoveryExplanation {
  UID: string;
  ClusterName: string;
  ClusterAlias: string;
  ClusterId: string;
  Analysis: string;
  FailedKey: Key;
  SuccessorKey: Key;
  StartTimestamp: string;
  EndTimestamp: string;
  IsSuccessful: boolean;
  Errors: string[];
  OtherErrors: string[];
  RecordedBy: string;
  Decisions: RecoveryDecision[];
  Steps: ExecutedStep[];
  Messages: string[];
  Timeline: RecoveryTimeline;
}

interface RecoveryLine {
  UID: string;
  StartedAt: string;
  ClusterName: string;
  ClusterAlias: string;
  ClusterId: string;
  State: "running" | "done" | "refused";
  Tone: Tone;
  Sentence: string;
  IsPlanned: boolean;
  NoWritesMs: number | null;
  Lost: string;
  FailedAt: string;
  IsOver: boolean;
  Acknowledgement: Acknowledgement | null;
}

interface Nodes {
  Tone: Tone;
  Sentence: string;
  Detail: string;
  Setup: string;
  ActingNode: string;
  Term: number;
  Since: string;
  CountInstances: number;
  Nodes: NodeState[];
  Terms: Term[];
}

interface Key {
  Hostname: string;
  Port: number;
}

interface FindingState {
  Code: string;
  Severity: "critical" | "warning" | "info";
  InstanceKey: Key;
  Meaning: string;
  Reason: string;
  Detail: string;
  Remedy: string;
  Commands: string[];
}

interface RunningChange {
  UID: string;
  Name: string;
  InstanceKey: Key;
  StartedAt: string;
}

interface Protection {
  Kind: "lossless" | "semi-sync" | "async" | "group" | "unknown";
  Word: string;
  Detail: string;
  Sentence: string;
}

interface Successor {
  Outcome: "safe" | "loss" | "none";
  InstanceKey: Key;
  Name: string;
  Seconds: number | null;
  Loss: string;
  Reason: string;
}

interface DowntimeState {
  Owner: string;
  Reason: string;
  EndsAt: string;
}

interface ChannelState {
  Name: string;
  SourceKey: Key;
  Link: Link;
  Receiver: "running" | "stopped" | "connecting" | "none" | "unknown";
  Applier: "running" | "stopped" | "connecting" | "none" | "unknown";
  LagSeconds: number | null;
  Error: string;
}

interface GroupState {
  Name: string;
  Role: string;
  State: string;
  IsSinglePrimary: boolean;
}

interface Moving {
  ExecutedGtidSet: string;
  BinlogCoordinates: string;
  UptimeSeconds: number;
  LastSeen: string;
}

interface RecordedMember {
  InstanceKey: Key;
  Name: string;
  Role: string;
  State: string;
  Place: string;
  Summary: string;
  ServerUUID: string;
  IsWritable: boolean;
  ExtraGtids: string;
}

interface RecordDifference {
  InstanceKey: Key;
  Message: string;
}

interface WriteObjection {
  Condition: string;
  Message: string;
  Fix: string;
}

interface PlanStep {
  Number: number;
  Stage: number;
  Kind: string;
  InstanceKey: Key;
  SourceKey: Key;
  Description: string;
  Undo: string;
  IsRequired: boolean;
}

interface OperationStep {
  Number: number;
  Stage: number;
  Kind: string;
  InstanceKey: Key;
  State: "waiting" | "running" | "done" | "failed";
  Message: string;
}

interface ExpectedLoss {
  AtLeastTransactions: number;
  Transactions: string;
  SeenSecondsAgo: number;
  IsLossless: boolean;
  Message: string;
}

interface RecoveryHindrance {
  Effect: "prevents" | "delays" | "endangers";
  Kind: string;
  Message: string;
  Fix: string;
  EndsAt: string;
  SecondsLeft: number;
}

interface CandidateRank {
  Rank: number;
  InstanceKey: Key;
  MayBePromoted: boolean;
  Reasons: string[];
  Drawbacks: string[];
}

interface LostReplica {
  InstanceKey: Key;
  Reason: string;
}

interface RehearsedStep {
  Number: number;
  Stage: number;
  Kind: string;
  InstanceKey: Key;
  SourceKey: Key;
  Description: string;
  Undo: string;
  IsRequired: boolean;
  Text: string;
  ExpectedMs: number;
}

interface Improvement {
  Text: string;
  Detail: string;
}

interface SupposedLoss {
  Kind: string;
  Lost: string;
  Outcome: string;
  Detail: string;
  Fix: string;
}

interface DurabilityState {
  Policy: string;
  Protection: string;
  Replicas: Key[];
  WaitCount: number;
}

interface RecoveryDecision {
  SuccessorKey: Key;
  Refusal: string;
  AtLeastTransactionsLost: number;
  Candidates: CandidateRank[];
  LostReplicas: LostReplica[];
  Notes: string[];
  Servers: RecordedServer[];
  ReplayDiffers: string;
}

interface ExecutedStep {
  Number: number;
  Stage: number;
  InstanceKey: Key;
  Description: string;
  BeganAfterSeconds: number;
  TookSeconds: number;
  Saw: string[];
  Error: string;
}

interface RecoveryTimeline {
  State: "running" | "done" | "refused";
  Tone: Tone;
  Sentence: string;
  Reason: string;
  IsPlanned: boolean;
  Node: string;
  Term: number;
  FailedName: string;
  SuccessorName: string;
  FailedAt: string;
  DetectionMs: number;
  NoWritesMs: number | null;
  Lost: string;
  LostTransactions: string;
  IsLossless: boolean;
  IsForced: boolean;
  IsOver: boolean;
  Steps: TimelineStep[];
  Evidence: Evidence[];
  Hooks: HookRun[];
  Before: PlacedServer[];
  After: PlacedServer[];
  Acknowledgement: Acknowledgement | null;
  BlockedUntil: string;
  WaysOut: WayOut[];
}

interface Acknowledgement {
  By: string;
  At: string;
  Comment: string;
}

interface NodeState {
  Name: string;
  Host: string;
  Version: string;
  IsThis: boolean;
  Acts: boolean;
  Tone: Tone;
  Sentence: string;
  Minutes: PollMinute[] | null;
}

interface Term {
  Term: number;
  Node: string;
  BeganAt: string;
  Reason: string;
}

interface RecordedServer {
  InstanceKey: Key;
  State: "failed" | "reachable" | "left out";
  Executed: string;
  Retrieved: string;
  PromotionRule: string;
  Reason: string;
}

interface TimelineStep {
  Phase: "See" | "Freeze" | "Rank" | "Prepare" | "Close" | "Open" | "Re-point" | "Verify" | "Undo" | "Tell";
  InstanceKey: Key;
  Name: string;
  Text: string;
  State: "next" | "now" | "past" | "failed";
  BeginMs: number | null;
  EndMs: number | null;
  Error: string;
}

interface Evidence {
  AfterMs: number;
  Text: string;
}

interface HookRun {
  Name: string;
  ExitCode: number | null;
  TookMs: number | null;
  Output: string;
}

interface PlacedServer {
  InstanceKey: Key;
  Name: string;
  SourceKey: Key;
  Note: string;
}

interface WayOut {
  Text: string;
  Detail: string;
  ForceKey: Key;
}

interface PollMinute {
  At: string;
  Polls: number;
  Failed: number;
  MedianMs: number;
  P99Ms: number;
}
