# JSON Schema for the files in src/zerostate/semconv/registry: the subset of OpenTelemetry
# Weaver's "definition/2" that we use, plus a required sensitivity class for each attribute
# and a constant for each of our names.
# Weaver's own schema: schemas/semconv.schema.v2.json in open-telemetry/weaver.
$schema: https://json-schema.org/draft/2020-12/schema
type: object
additionalProperties: false
required: [file_format]
properties:
  file_format: {const: definition/2}
  attributes: {type: array, items: {$ref: "#/$defs/attribute"}}
  attribute_groups: {type: array, items: {$ref: "#/$defs/group"}}
  spans: {type: array, items: {$ref: "#/$defs/span"}}
  events: {type: array, items: {$ref: "#/$defs/event"}}
  entities: {type: array, items: {$ref: "#/$defs/entity"}}
  event_refinements: {type: array, items: {$ref: "#/$defs/event_refinement"}}
  metric_refinements: {type: array, items: {$ref: "#/$defs/metric_refinement"}}
$defs:
  key: {type: string, pattern: "^[a-z][a-z0-9_]*(\\.[a-z][a-z0-9_]*)*$", maxLength: 64}
  constant: {type: string, pattern: "^[A-Z][A-Z0-9_]*$"}
  text: {type: string, minLength: 3, maxLength: 120}
  stability: {enum: [development, alpha, beta, release_candidate, stable]}
  sensitivity: {enum: [public, guild, private, secret, evidence]}
  primitive: {enum: [string, int, double, boolean, "string[]", "int[]", any]}
  examples: {type: array, minItems: 1}
  attribute:
    type: object
    additionalProperties: false
    required: [key, type, brief, stability, annotations]
    properties:
      key: {$ref: "#/$defs/key"}
      type:
        anyOf:
          - {$ref: "#/$defs/primitive"}
          - type: object
            additionalProperties: false
            required: [members]
            properties:
              members:
                type: array
                minItems: 1
                items:
                  type: object
                  additionalProperties: false
                  required: [id, value, stability]
                  properties:
                    id: {type: string}
                    value: {type: string}
                    brief: {$ref: "#/$defs/text"}
                    stability: {$ref: "#/$defs/stability"}
      brief: {$ref: "#/$defs/text"}
      note: {type: string}
      stability: {$ref: "#/$defs/stability"}
      examples: {$ref: "#/$defs/examples"}
      annotations:
        type: object
        additionalProperties: false
        required: [sensitivity, constant]
        properties:
          sensitivity: {$ref: "#/$defs/sensitivity"}
          constant: {$ref: "#/$defs/constant"}
          type: {const: bytes}
  ref:
    anyOf:
      - type: object
        additionalProperties: false
        required: [ref_group]
        properties: {ref_group: {$ref: "#/$defs/key"}}
      - type: object
        additionalProperties: false
        required: [ref]
        properties:
          ref: {$ref: "#/$defs/key"}
          brief: {$ref: "#/$defs/text"}
          note: {type: string}
          examples: {$ref: "#/$defs/examples"}
          sampling_relevant: {type: boolean}
          requirement_level:
            anyOf:
              - {enum: [required, recommended, opt_in]}
              - type: object
                additionalProperties: false
                required: [conditionally_required]
                properties: {conditionally_required: {$ref: "#/$defs/text"}}
          annotations:
            # Upstream's attributes are described where they are first used.
            type: object
            additionalProperties: false
            required: [sensitivity, type]
            properties:
              sensitivity: {$ref: "#/$defs/sensitivity"}
              constant: {$ref: "#/$defs/constant"}
              type: {$ref: "#/$defs/primitive"}
  refs: {type: array, minItems: 1, items: {$ref: "#/$defs/ref"}}
  group:
    type: object
    additionalProperties: false
    required: [id, visibility, attributes]
    properties:
      id: {$ref: "#/$defs/key"}
      visibility: {enum: [internal, public]}
      brief: {$ref: "#/$defs/text"}
      stability: {$ref: "#/$defs/stability"}
      attributes: {$ref: "#/$defs/refs"}
    if: {properties: {visibility: {const: public}}}
    then: {required: [brief, stability]}
    else: {properties: {brief: false, stability: false}}
  span:
    type: object
    additionalProperties: false
    required: [type, name, kind, brief, stability, annotations, attributes]
    properties:
      type: {$ref: "#/$defs/key"}
      name:
        type: object
        additionalProperties: false
        required: [note]
        properties: {note: {type: string, pattern: "^(?=.)[a-z0-9_.]*(\\{[a-z]+\\})?$"}}
      kind: {enum: [internal, client, server, producer, consumer]}
      brief: {$ref: "#/$defs/text"}
      note: {type: string}
      stability: {$ref: "#/$defs/stability"}
      entity_associations: {type: array, items: {type: string}}
      attributes: {$ref: "#/$defs/refs"}
      annotations: {$ref: "#/$defs/named"}
  event:
    type: object
    additionalProperties: false
    required: [name, brief, stability, annotations]
    properties:
      name: {$ref: "#/$defs/key"}
      brief: {$ref: "#/$defs/text"}
      note: {type: string}
      stability: {$ref: "#/$defs/stability"}
      attributes: {$ref: "#/$defs/refs"}
      annotations: {$ref: "#/$defs/named"}
  named:
    type: object
    additionalProperties: false
    required: [constant]
    properties: {constant: {$ref: "#/$defs/constant"}}
  entity:
    type: object
    additionalProperties: false
    required: [type, brief, stability, identity]
    properties:
      type: {$ref: "#/$defs/key"}
      brief: {$ref: "#/$defs/text"}
      stability: {$ref: "#/$defs/stability"}
      identity: {$ref: "#/$defs/refs"}
      description: {$ref: "#/$defs/refs"}
  event_refinement:
    type: object
    additionalProperties: false
    required: [id, ref, brief, attributes]
    properties:
      id: {$ref: "#/$defs/key"}
      ref: {$ref: "#/$defs/key"}
      brief: {$ref: "#/$defs/text"}
      attributes: {$ref: "#/$defs/refs"}
  metric_refinement:
    type: object
    additionalProperties: false
    required: [id, ref, brief, annotations]
    properties:
      id: {$ref: "#/$defs/key"}
      ref: {$ref: "#/$defs/key"}
      brief: {$ref: "#/$defs/text"}
      attributes: {$ref: "#/$defs/refs"}
      annotations:
        type: object
        additionalProperties: false
        required: [instrument, unit]
        properties:
          instrument: {enum: [counter, updowncounter, gauge, histogram]}
          unit: {type: string}
