/* What the plan dialog works with. */

type PlanValues = Record<string, string>;

interface PlanField {
  name: string;
  label: string;
  /** `check` is 'true' or ''. */
  kind: 'text' | 'choice' | 'check';
  hint?: string;
  options?: [value: string, text: string][];
  isOptional?: boolean;
}

/** Servers that do the same side by side are one step. */
interface ShownStep { names: string[]; text: string; numbers: number[] }

/** What the dialog shows before anything is done. */
interface ShownPlan {
  id: string;
  title: string;
  verb: string;
  isDestructive: boolean;
  gist: string;
  steps: ShownStep[];
  checks: string[];
  notes: string[];
  undo: string;
  command: string;
}

/** Something that can be changed: the text of its button, and all that its dialog needs. */
interface PlanAction {
  id: string;
  /** The section of a panel that its button belongs to. */
  group: 'problem' | 'move' | 'replication' | 'data' | 'rule' | 'server' | 'cluster' | 'standing' | 'recovery';
  text: string;
  /** Why it is impossible now; empty: it is possible. */
  why: string;
  isDanger?: boolean;
  title: string;
  verb: string;
  /** What it means. An operation's own plan says more. */
  gist?: string;
  undo?: string;
  fields?: PlanField[];
  values?: PlanValues;
  command?: (values: PlanValues) => string;
  /** Routes below /api/, one after the other. */
  routes: (values: PlanValues) => string[] | Promise<string[]>;
  /** The route answers a dry run with its plan. */
  isPlanned?: boolean;
  /** The plan of something that has no dry run. */
  planOf?: () => Promise<Partial<ShownPlan>>;
  done: string | ((values: PlanValues) => string);
  /** The way back, offered for a moment afterwards. */
  back?: () => PlanAction;
  /** It opens a dialog of its own, such as a choice of targets. */
  open?: () => void;
}

/** How far something has come. Without an operation only the number of its requests is known. */
interface Progress { uid: string; steps: OperationStep[]; done: number; of: number }
