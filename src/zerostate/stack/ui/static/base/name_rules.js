// @ts-check
// Generated from readable_names.py and fingerprint.py by `make docs`; do not edit.

export const LIBRARY_FILE = new RegExp("/(?:site-packages|dist-packages|node_modules|gems|vendor|pkg/mod|go/src|lib(?:64)?/(?:python|ruby)[\\d.t]*|Python\\d*/Lib)/|^(?:node:|internal/.*\\.js$|<)|@v\\d.*\\.go$|^(?:runtime|net|database|encoding|reflect|sync|testing)/.*\\.(?:go|s)$|^[A-Za-z]:.*/Lib/.*\\.py$|/\\.?cargo/(?:registry|git)/|^/rustc/|/rustlib/src/");
export const LIBRARY_FUNCTION = new RegExp("^(?:java|javax|jakarta|jdk|sun|com\\.sun|kotlinx?|scala|reactor|okhttp3|feign|akka|io\\.(?:opentelemetry|netty|grpc|micrometer|undertow|vertx|quarkus|lettuce|ktor)|com\\.(?:zaxxer|fasterxml|mysql|mongodb|google\\.common)|redis\\.clients|org\\.(?:springframework|apache|eclipse|hibernate|postgresql|glassfish|jboss)|System|Microsoft|Npgsql|Newtonsoft|StackExchange|Polly|Grpc|Castle|OpenTelemetry|Illuminate|Symfony|Doctrine|GuzzleHttp|runtime(?:/debug)?|net/http)\\.|\\$\\$(?:Lambda|\\w*CGLIB|FastClass|Enhancer)|\\$(?:Hibernate)?Proxy[\\d$]|\\$ByteBuddy\\$|_\\$\\$_|^lambda_method|^(?:Array|Hash|Integer|Kernel|Enumerable|Range)#|^io\\.(?:micronaut|smallrye)\\.|\\$quarkus\\w*invoker\\$|(?:_Subclass|_ClientProxy|\\$Intercepted)[.$]|\\.\\$[\\w$]+\\$Definition[.$]|^(?:0x[0-9a-f]+|\\d+)\\.\\w+$|^(?::|(?:Phoenix|Plug|Bandit|ThousandIsland|Ecto|DBConnection|Postgrex|Oban|Enum|Stream|Map|Keyword|Access|Kernel|Task|GenServer)\\.).*/\\d+$");

export const MAX_CHARS = 20000;

export const RULES = [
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
