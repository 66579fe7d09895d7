// @ts-check
// Generated from the Python source by `make docs`; do not edit.

export const EXAMPLE_ENVIRONMENT = "zerostate-example";
export const MAX_NAME_CHARS = 20000;
export const MAX_STACK_TRACE_CHARS = 200000;
export const OUTSIDE_REQUESTS = "(outside any request)";
export const PROFILE_EVENT = "zerostate.profile";
export const STATUS_FILTERS = {"all": ["open", "resolved", "ignored", "regressed"], "unresolved": ["open", "regressed"], "regressed": ["regressed"], "resolved": ["resolved"], "ignored": ["ignored"]};

export const NAME_RULES = [
  { condition: new RegExp("^(?=(?:(?:GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS) )?\\S{1,400}$)(?:.*\\(\\?P?<\\w|(?=(?:GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS) |.*/)(?:(?:\\S+ )?\\^|.*\\$$)|(?:GET|HEAD|POST|PUT|PATCH|DELETE|OPTIONS) (?:[\\w-]+/)*(?:<|[\\w-]+/$))", "is"), substitutions: [
    { pattern: new RegExp("(?=\\(\\?P?<(\\w+)>)\\((?:\\\\.|\\[(?:\\\\.|[^\\]\\\\])*\\]|[^()\\[\\\\]|\\((?:\\\\.|\\[(?:\\\\.|[^\\]\\\\])*\\]|[^()\\[\\\\]|\\((?:\\\\.|\\[(?:\\\\.|[^\\]\\\\])*\\]|[^()\\[\\\\]|\\((?:\\\\.|\\[(?:\\\\.|[^\\]\\\\])*\\]|[^()\\[\\\\]|\\((?:\\\\.|\\[(?:\\\\.|[^\\]\\\\])*\\]|[^()\\[\\\\]|\\((?:\\\\.|\\[(?:\\\\.|[^\\]\\\\])*\\]|[^()\\[\\\\]|\\((?:\\\\.|\\[(?:\\\\.|[^\\]\\\\])*\\]|[^()\\[\\\\])*\\))*\\))*\\))*\\))*\\))*\\))*\\)", "gis"), replacement: "{$1}" },
    { pattern: new RegExp("<(?:\\w+:)?(\\w+)>", "gis"), replacement: "{$1}" },
    { pattern: new RegExp("(?<!\\\\)(?=\\([\\\\\\[.])\\((?:\\\\.|\\[(?:\\\\.|[^\\]\\\\])*\\]|[^()\\[\\\\]|\\((?:\\\\.|\\[(?:\\\\.|[^\\]\\\\])*\\]|[^()\\[\\\\]|\\((?:\\\\.|\\[(?:\\\\.|[^\\]\\\\])*\\]|[^()\\[\\\\]|\\((?:\\\\.|\\[(?:\\\\.|[^\\]\\\\])*\\]|[^()\\[\\\\]|\\((?:\\\\.|\\[(?:\\\\.|[^\\]\\\\])*\\]|[^()\\[\\\\]|\\((?:\\\\.|\\[(?:\\\\.|[^\\]\\\\])*\\]|[^()\\[\\\\]|\\((?:\\\\.|\\[(?:\\\\.|[^\\]\\\\])*\\]|[^()\\[\\\\])*\\))*\\))*\\))*\\))*\\))*\\))*\\)", "gis"), replacement: "{\u2026}" },
    { pattern: new RegExp("(^|[ /])\\^|(?<!\\\\)\\$$|\\\\Z$", "gis"), replacement: "$1" },
    { pattern: new RegExp("(/)\\?$|(\\()\\?:|\\\\([./$-])", "gis"), replacement: "$1$2$3" },
    { pattern: new RegExp("^(\\S+ )?/?", "gis"), replacement: "$1/" },
  ] },
  { condition: new RegExp("^(?=.{81}|.*\u2026)\\s*(?:/\\*[^*]*\\*/\\s*)?\\(?(?:SELECT|INSERT\\s+INTO|UPDATE\\s+\\S+\\s+SET|DELETE\\s+FROM|WITH\\s.{1,80}\\sAS)\\s", "is"), substitutions: [
    { pattern: new RegExp("^\\s*(?:/\\*[^*]*\\*/\\s*)?", "gis"), replacement: "" },
    { pattern: new RegExp("\\s+", "gis"), replacement: " " },
    { pattern: new RegExp("('[^']*')|[\"`](\\w+)[\"`]", "gis"), replacement: "$1$2" },
    { pattern: new RegExp("\\b(SELECT (?:DISTINCT )?)(?:(?!\\b(?:SELECT|FROM|SET|WHERE) )(?:'[^']*'|[^()']|\\((?:'[^']*'|[^()']|\\((?:'[^']*'|[^()']|\\((?:'[^']*'|[^()']|\\((?:'[^']*'|[^()']|\\((?:'[^']*'|[^()']|\\((?:'[^']*'|[^()']|\\((?:'[^']*'|[^()'])*\\))*\\))*\\))*\\))*\\))*\\))*\\))){20,}(?= FROM )", "gis"), replacement: "$1\u2026" },
    { pattern: new RegExp("\\b(SET )(?:(?!\\b(?:SELECT|FROM|SET|WHERE) )(?:'[^']*'|[^()']|\\((?:'[^']*'|[^()']|\\((?:'[^']*'|[^()']|\\((?:'[^']*'|[^()']|\\((?:'[^']*'|[^()']|\\((?:'[^']*'|[^()']|\\((?:'[^']*'|[^()']|\\((?:'[^']*'|[^()'])*\\))*\\))*\\))*\\))*\\))*\\))*\\))){60,}(?= (?:FROM|WHERE) )", "gis"), replacement: "$1\u2026" },
    { pattern: new RegExp("\\b(ON) \\(\\w+\\.\\w+ = \\w+\\.\\w+\\)", "gis"), replacement: "$1 \u2026" },
    { pattern: new RegExp("([ (][\\w.%?$]+(?: AS \\w+)?)(?:, ?[\\w.%?$]+(?: AS \\w+)?){4,}", "gis"), replacement: "$1, \u2026" },
  ] },
  { condition: new RegExp("^(?:SELECT (?:DISTINCT )?\u2026 FROM \\w+|UPDATE \\w+ SET \u2026) (?:WHERE|ORDER) (?!.*\\bSELECT )", "is"), substitutions: [
    { pattern: new RegExp("('[^']*')|\\b[a-z_]\\w*\\.(?=\\w+\\b(?!\\())", "gis"), replacement: "$1" },
  ] },
];
