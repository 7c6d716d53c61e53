# The Lockstep operator and its CRDs, for Kubernetes 1.30 or later: kubectl apply -f install.yaml
# Deleting these objects deletes every SyncCluster in every namespace.
# Generated from the Helm charts by charts/render.
apiVersion: v1
kind: Namespace
metadata:
  name: lockstep
---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: syncbackups.lockstep.dev
spec:
  group: lockstep.dev
  names:
    kind: SyncBackup
    plural: syncbackups
    shortNames:
    - syncb
    singular: syncbackup
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .status.bytes
      name: Bytes
      type: integer
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: One backup of a Lockstep cluster.
        properties:
          spec:
            description: One backup of a Lockstep cluster.
            properties:
              clusterRef:
                description: The cluster, in this namespace. Cannot be changed later.
                properties:
                  name:
                    description: Its name.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9][-.a-z0-9]*$
                    type: string
                required:
                - name
                type: object
                x-kubernetes-validations:
                - message: clusterRef is fixed when the backup is created
                  rule: self == oldSelf
              deletionPolicy:
                default: Retain
                description: |-
                  What becomes of the file when this object is deleted: `Retain` (default) or `Delete`. It always stays when the
                  whole namespace is deleted.
                enum:
                - Retain
                - Delete
                type: string
              store:
                description: Where the backup is kept. Cannot be changed later.
                properties:
                  azure:
                    description: A container of Azure Blob Storage.
                    nullable: true
                    properties:
                      account:
                        description: The storage account.
                        maxLength: 24
                        pattern: ^[a-z0-9]{3,24}$
                        type: string
                      container:
                        description: The container's name. It must exist.
                        maxLength: 63
                        minLength: 1
                        type: string
                      endpoint:
                        description: The account's URL. Default `https://ACCOUNT.blob.core.windows.net`.
                        maxLength: 2048
                        nullable: true
                        pattern: ^https?://[^@]+$
                        type: string
                      prefix:
                        description: A folder in it. Default none.
                        maxLength: 512
                        minLength: 1
                        nullable: true
                        type: string
                      secretName:
                        description: |-
                          A Secret with `AZURE_STORAGE_ACCOUNT_KEY`, and with `ca.crt` if the endpoint has a private CA. Default: Microsoft
                          Entra Workload ID, as `serviceAccountName`.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    required:
                    - account
                    - container
                    type: object
                  encryption:
                    description: "Encrypts backups before they leave their pod. Default: not encrypted."
                    nullable: true
                    properties:
                      secretName:
                        description: |-
                          A Secret whose entry `keys` has one key a line, each 64 hexadecimal digits. The first key encrypts. Keep a copy
                          elsewhere: without it the data is lost.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - secretName
                    type: object
                  gcs:
                    description: A bucket of Google Cloud Storage.
                    nullable: true
                    properties:
                      bucket:
                        description: Its name. It must exist.
                        maxLength: 253
                        minLength: 1
                        type: string
                      endpoint:
                        description: The service's XML API. Default `https://storage.googleapis.com`.
                        maxLength: 2048
                        nullable: true
                        pattern: ^https?://[^@]+$
                        type: string
                      prefix:
                        description: A folder in it. Default none.
                        maxLength: 512
                        minLength: 1
                        nullable: true
                        type: string
                      secretName:
                        description: |-
                          A Secret with a service account's key in `key.json`, and with `ca.crt` if the endpoint has a private CA. Default:
                          GKE's workload identity, as `serviceAccountName`.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    required:
                    - bucket
                    type: object
                  podAnnotations:
                    additionalProperties:
                      type: string
                    description: >-
                      Annotations of the pods that use the store. Keep a service mesh's sidecar out
                      with them, or their Jobs never end.
                    type: object
                  podLabels:
                    additionalProperties:
                      type: string
                    description: More labels of these pods.
                    type: object
                  proxy:
                    description: The HTTP proxy through which a bucket or container is reached. Default none.
                    nullable: true
                    properties:
                      secretName:
                        description: |-
                          A Secret with the proxy's `url`, such as `http://USER:PASSWORD@proxy.example.com:3128`, and with `ca.crt` if the
                          proxy presents certificates of a private CA.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - secretName
                    type: object
                  s3:
                    description: A bucket of S3, or of a compatible service.
                    nullable: true
                    properties:
                      bucket:
                        description: Its name. It must exist.
                        maxLength: 253
                        minLength: 1
                        type: string
                      checksums:
                        description: "Send SHA-256 checksums, which a bucket with Object Lock requires. Default: only to Amazon's service."
                        nullable: true
                        type: boolean
                      endpoint:
                        description: "The service, such as `https://s3.example.com`. Default: Amazon's."
                        maxLength: 2048
                        nullable: true
                        pattern: ^https?://[^@]+$
                        type: string
                      prefix:
                        description: A folder in it. Default none.
                        maxLength: 512
                        minLength: 1
                        nullable: true
                        type: string
                      region:
                        description: Its region. Default `us-east-1`.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      secretName:
                        description: |-
                          A Secret with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`; with `AWS_SESSION_TOKEN` if they are temporary, and
                          `ca.crt` if the endpoint has a private CA. Default: the pod's workload identity.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      virtualHosted:
                        description: Address the bucket as `BUCKET.HOST` instead of `HOST/BUCKET`. Default `false`.
                        nullable: true
                        type: boolean
                    required:
                    - bucket
                    type: object
                  serviceAccountName:
                    description: >-
                      The ServiceAccount of the pods that use the store, for a cloud's workload
                      identity. Default `default`.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  volume:
                    description: A volume.
                    nullable: true
                    properties:
                      claimName:
                        description: Its PersistentVolumeClaim. It must exist.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - claimName
                    type: object
                type: object
                x-kubernetes-validations:
                - message: set either s3, azure, gcs or volume
                  rule: "[has(self.s3), has(self.azure), has(self.gcs), has(self.volume)].exists_one(it, it)"
                - message: store is fixed when the backup is created
                  rule: self == oldSelf
              timeoutSeconds:
                description: How long the backup may take, in seconds. Default 3,600.
                format: uint32
                maximum: 604800.0
                minimum: 1.0
                nullable: true
                type: integer
            required:
            - clusterRef
            - store
            type: object
          status:
            default:
              observedGeneration: 0
            description: What came of a backup.
            nullable: true
            properties:
              bytes:
                description: Its size.
                format: int64
                nullable: true
                type: integer
              clusterId:
                description: The id that the cluster had.
                nullable: true
                type: string
              conditions:
                default: []
                description: "`Ready`: the backup was saved to its store."
                items:
                  description: One of the conditions of a cluster.
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      description: An explanation for people, with what to do about it.
                      type: string
                    observedGeneration:
                      description: The generation of the spec that it describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: The reason, as one word that stays the same in later versions.
                      type: string
                    status:
                      description: "`True`, `False` or `Unknown`."
                      type: string
                    type:
                      description: The kind of condition.
                      enum:
                      - Available
                      - Progressing
                      - Degraded
                      - QuorumHealthy
                      - DataBalanced
                      - StorageReady
                      - Ready
                      - FaultTolerant
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              file:
                description: The file, within the store.
                nullable: true
                type: string
              observedGeneration:
                description: The generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              phase:
                default: Pending
                description: "`Pending`, `Running`, `Completed` or `Failed`. The last two are final."
                enum:
                - Pending
                - Running
                - Completed
                - Failed
                type: string
              sha256:
                description: Its SHA-256, in hexadecimal digits.
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: SyncBackup
        type: object
    served: true
    storage: true
    subresources:
      status: {}

---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: syncbackupschedules.lockstep.dev
spec:
  group: lockstep.dev
  names:
    kind: SyncBackupSchedule
    plural: syncbackupschedules
    shortNames:
    - syncbs
    singular: syncbackupschedule
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - jsonPath: .spec.schedule
      name: Schedule
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Status
      type: string
    - jsonPath: .status.lastSuccessfulTime
      name: Last Success
      type: date
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: Regular backups of a Lockstep cluster.
        properties:
          spec:
            description: Regular backups of a Lockstep cluster.
            properties:
              clusterRef:
                description: The cluster, in this namespace.
                properties:
                  name:
                    description: Its name.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9][-.a-z0-9]*$
                    type: string
                required:
                - name
                type: object
              retention:
                description: "Which completed backups stay; the others are deleted with their files. Default: all stay."
                nullable: true
                properties:
                  keepFor:
                    description: Also all that are younger than this, such as `720h`. Default none.
                    nullable: true
                    pattern: ^([0-9]{1,6}(s|m|h))+$
                    type: string
                  keepLast:
                    description: "The newest so many, however old they are: at least 1."
                    format: uint32
                    maximum: 10000.0
                    minimum: 1.0
                    type: integer
                required:
                - keepLast
                type: object
              schedule:
                description: |-
                  When, in the five fields of cron, such as `30 2 * * *`. A backup waits for the one before it; of several missed
                  ones, only the last is made up for.
                maxLength: 253
                minLength: 1
                type: string
              store:
                description: Where the backups are kept.
                properties:
                  azure:
                    description: A container of Azure Blob Storage.
                    nullable: true
                    properties:
                      account:
                        description: The storage account.
                        maxLength: 24
                        pattern: ^[a-z0-9]{3,24}$
                        type: string
                      container:
                        description: The container's name. It must exist.
                        maxLength: 63
                        minLength: 1
                        type: string
                      endpoint:
                        description: The account's URL. Default `https://ACCOUNT.blob.core.windows.net`.
                        maxLength: 2048
                        nullable: true
                        pattern: ^https?://[^@]+$
                        type: string
                      prefix:
                        description: A folder in it. Default none.
                        maxLength: 512
                        minLength: 1
                        nullable: true
                        type: string
                      secretName:
                        description: |-
                          A Secret with `AZURE_STORAGE_ACCOUNT_KEY`, and with `ca.crt` if the endpoint has a private CA. Default: Microsoft
                          Entra Workload ID, as `serviceAccountName`.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    required:
                    - account
                    - container
                    type: object
                  encryption:
                    description: "Encrypts backups before they leave their pod. Default: not encrypted."
                    nullable: true
                    properties:
                      secretName:
                        description: |-
                          A Secret whose entry `keys` has one key a line, each 64 hexadecimal digits. The first key encrypts. Keep a copy
                          elsewhere: without it the data is lost.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - secretName
                    type: object
                  gcs:
                    description: A bucket of Google Cloud Storage.
                    nullable: true
                    properties:
                      bucket:
                        description: Its name. It must exist.
                        maxLength: 253
                        minLength: 1
                        type: string
                      endpoint:
                        description: The service's XML API. Default `https://storage.googleapis.com`.
                        maxLength: 2048
                        nullable: true
                        pattern: ^https?://[^@]+$
                        type: string
                      prefix:
                        description: A folder in it. Default none.
                        maxLength: 512
                        minLength: 1
                        nullable: true
                        type: string
                      secretName:
                        description: |-
                          A Secret with a service account's key in `key.json`, and with `ca.crt` if the endpoint has a private CA. Default:
                          GKE's workload identity, as `serviceAccountName`.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    required:
                    - bucket
                    type: object
                  podAnnotations:
                    additionalProperties:
                      type: string
                    description: >-
                      Annotations of the pods that use the store. Keep a service mesh's sidecar out
                      with them, or their Jobs never end.
                    type: object
                  podLabels:
                    additionalProperties:
                      type: string
                    description: More labels of these pods.
                    type: object
                  proxy:
                    description: The HTTP proxy through which a bucket or container is reached. Default none.
                    nullable: true
                    properties:
                      secretName:
                        description: |-
                          A Secret with the proxy's `url`, such as `http://USER:PASSWORD@proxy.example.com:3128`, and with `ca.crt` if the
                          proxy presents certificates of a private CA.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - secretName
                    type: object
                  s3:
                    description: A bucket of S3, or of a compatible service.
                    nullable: true
                    properties:
                      bucket:
                        description: Its name. It must exist.
                        maxLength: 253
                        minLength: 1
                        type: string
                      checksums:
                        description: "Send SHA-256 checksums, which a bucket with Object Lock requires. Default: only to Amazon's service."
                        nullable: true
                        type: boolean
                      endpoint:
                        description: "The service, such as `https://s3.example.com`. Default: Amazon's."
                        maxLength: 2048
                        nullable: true
                        pattern: ^https?://[^@]+$
                        type: string
                      prefix:
                        description: A folder in it. Default none.
                        maxLength: 512
                        minLength: 1
                        nullable: true
                        type: string
                      region:
                        description: Its region. Default `us-east-1`.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      secretName:
                        description: |-
                          A Secret with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`; with `AWS_SESSION_TOKEN` if they are temporary, and
                          `ca.crt` if the endpoint has a private CA. Default: the pod's workload identity.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      virtualHosted:
                        description: Address the bucket as `BUCKET.HOST` instead of `HOST/BUCKET`. Default `false`.
                        nullable: true
                        type: boolean
                    required:
                    - bucket
                    type: object
                  serviceAccountName:
                    description: >-
                      The ServiceAccount of the pods that use the store, for a cloud's workload
                      identity. Default `default`.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  volume:
                    description: A volume.
                    nullable: true
                    properties:
                      claimName:
                        description: Its PersistentVolumeClaim. It must exist.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - claimName
                    type: object
                type: object
                x-kubernetes-validations:
                - message: set either s3, azure, gcs or volume
                  rule: "[has(self.s3), has(self.azure), has(self.gcs), has(self.volume)].exists_one(it, it)"
              suspend:
                default: false
                description: While `true`, no backup is started or deleted. Default `false`.
                type: boolean
              timeZone:
                description: The time zone of `schedule`, such as `Europe/Berlin`. Default `UTC`.
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
              timeoutSeconds:
                description: How long each may take, in seconds. Default 3,600.
                format: uint32
                maximum: 604800.0
                minimum: 1.0
                nullable: true
                type: integer
            required:
            - clusterRef
            - schedule
            - store
            type: object
          status:
            default:
              observedGeneration: 0
            description: What a schedule has done.
            nullable: true
            properties:
              conditions:
                default: []
                description: "`Ready`: the spec is valid, and the last backup that ended has not failed."
                items:
                  description: One of the conditions of a cluster.
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      description: An explanation for people, with what to do about it.
                      type: string
                    observedGeneration:
                      description: The generation of the spec that it describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: The reason, as one word that stays the same in later versions.
                      type: string
                    status:
                      description: "`True`, `False` or `Unknown`."
                      type: string
                    type:
                      description: The kind of condition.
                      enum:
                      - Available
                      - Progressing
                      - Degraded
                      - QuorumHealthy
                      - DataBalanced
                      - StorageReady
                      - Ready
                      - FaultTolerant
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              lastScheduleTime:
                description: When the last backup was due.
                format: date-time
                nullable: true
                type: string
              lastSuccessfulTime:
                description: When the last completed backup was created.
                format: date-time
                nullable: true
                type: string
              observedGeneration:
                description: The generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
            type: object
        required:
        - spec
        title: SyncBackupSchedule
        type: object
    served: true
    storage: true
    subresources:
      status: {}

---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: synccaches.lockstep.dev
spec:
  group: lockstep.dev
  names:
    kind: SyncCache
    plural: synccaches
    shortNames:
    - syncc
    singular: synccache
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: The cluster that has it
      jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - description: Its name in the cluster
      jsonPath: .status.name
      name: Cache
      type: string
    - description: When a write is acknowledged, unless left to the cluster
      jsonPath: .spec.writePolicy
      name: Policy
      type: string
    - description: Whether it is as its spec says
      jsonPath: .status.conditions[?(@.type=="Available")].status
      name: Available
      type: string
    - description: Why, or why not
      jsonPath: .status.conditions[?(@.type=="Available")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          A namespace of keys in the cache of a Lockstep cluster, kept by the operator as
          `spec` says.
        properties:
          spec:
            description: A namespace of keys in the cache of a Lockstep cluster.
            properties:
              backing:
                description: "A store behind the cache. Cannot be added or removed later. Default: the cluster keeps all keys."
                nullable: true
                properties:
                  redis:
                    description: A Redis.
                    properties:
                      secretName:
                        description: |-
                          A Secret with `url`, such as `redis://HOST:6379/0`, and if needed `password`, `ca.crt`, `tls.crt` and `tls.key`.
                          It is read every hour, and whenever this object changes.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - secretName
                    type: object
                required:
                - redis
                type: object
              cacheName:
                description: |-
                  The name of the namespace of keys in the cluster, 1 to 255 bytes. Default: the name of this object. Fixed for
                  ever.
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
              clusterRef:
                description: The cluster that has the cache. Fixed for ever.
                properties:
                  name:
                    description: Its name.
                    maxLength: 253
                    minLength: 1
                    type: string
                  namespace:
                    description: |-
                      Its namespace. Default: this object's. Another one works only if the cluster's `allowedNamespaces` selects this
                      object's.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
                x-kubernetes-validations:
                - message: clusterRef is fixed when the cache is created
                  rule: self == oldSelf
              defaultTtl:
                description: "TTL of values that are written without one, such as `1h`: up to a year, `8760h`. Default: for ever."
                nullable: true
                pattern: ^([0-9]{1,6}(s|m|h))+$
                type: string
              deletionPolicy:
                default: Retain
                description: |-
                  What becomes of the keys when this object is deleted: `Retain` (default) keeps them, for a new object of the same
                  name; `Delete` deletes them; `DeleteIfEmpty` waits until there are none, and a key that is written at that very
                  moment is lost: stop writers first. Where the cluster or its namespace goes, nothing is waited for.
                enum:
                - Retain
                - Delete
                - DeleteIfEmpty
                type: string
              deletionProtection:
                description: |-
                  While `true`, the cluster refuses to delete the cache, whatever `deletionPolicy` says. Default: `false` for a new
                  cache, else as it is.
                nullable: true
                type: boolean
              eviction:
                description: |-
                  What happens to a write at `maxSizePerShard`. `None` (default): it is refused. `LRU`: the least recently used
                  keys are deleted to make room; needs `maxSizePerShard`, and not with `backing`.
                enum:
                - None
                - LRU
                type: string
              maxSizePerShard:
                description: "Maximum bytes of keys and values per shard, such as `256Mi`. Default: as many as there is room for."
                nullable: true
                pattern: ^[0-9]+(\.[0-9]+)?(Ki|Mi|Gi|Ti|k|M|G|T)?$
                type: string
              maxValueSize:
                description: "The largest value, such as `64Ki`: at most `16Mi`, and by default `1Mi`, or `16Mi` for a Redis database."
                nullable: true
                pattern: ^[0-9]+(\.[0-9]+)?(Ki|Mi|k|M)?$
                type: string
              nearCache:
                description: >-
                  Whether clients may keep values in their own memory. With `false`, no client
                  can delay a writer. Default `true`.
                nullable: true
                type: boolean
              oneShard:
                description: |-
                  Keeps all keys in one shard, so that a transaction may have several. Cannot be changed later. Not with `backing`
                  or `WriteBackLocal`. `false` spreads a new cache's keys. Default: `true` for `redis-N` and `NAMESPACE.redis-N`, else as the cluster chooses.
                nullable: true
                type: boolean
              requireEncryption:
                description: >-
                  Refused unless the cluster has `spec.encryption`. Not with `backing`. Default
                  `false`.
                nullable: true
                type: boolean
              writeBackDelayMs:
                default: 100
                description: "With `WriteBackLocal`: within how many milliseconds a write is committed. 1 to 10,000, default 100."
                format: uint32
                maximum: 10000.0
                minimum: 1.0
                type: integer
              writePolicy:
                description: |-
                  Who writes, and when a write is acknowledged. `WriteBack`: by the node that owns the key, once a
                  majority has it on disk. `WriteBackLocal`: by that node, at once; what it has not committed within
                  `writeBackDelayMs` is lost if it dies. `WriteThrough`: by the leader of the key's shard, once a majority has it on
                  disk. Default: the cluster's `spec.cache.defaults.writePolicy`, or `WriteBack`.
                enum:
                - WriteBack
                - WriteBackLocal
                - WriteThrough
                type: string
            required:
            - clusterRef
            type: object
          status:
            default:
              observedGeneration: 0
            description: What the operator says about a resource.
            nullable: true
            properties:
              binding:
                description: "Of a user: its Secret, as Service Binding looks for it."
                nullable: true
                properties:
                  name:
                    description: Its name.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9][-.a-z0-9]*$
                    type: string
                required:
                - name
                type: object
              conditions:
                default: []
                description: "`Available` and `Ready`: it is as `spec` says."
                items:
                  description: One of the conditions of a cluster.
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      description: An explanation for people, with what to do about it.
                      type: string
                    observedGeneration:
                      description: The generation of the spec that it describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: The reason, as one word that stays the same in later versions.
                      type: string
                    status:
                      description: "`True`, `False` or `Unknown`."
                      type: string
                    type:
                      description: The kind of condition.
                      enum:
                      - Available
                      - Progressing
                      - Degraded
                      - QuorumHealthy
                      - DataBalanced
                      - StorageReady
                      - Ready
                      - FaultTolerant
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              name:
                description: Its name in the cluster.
                type: string
              observedGeneration:
                description: The generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              secretVersion:
                description: "Of a cache with a Redis: the version of the Secret that the cluster was last given."
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: SyncCache
        type: object
    served: true
    storage: true
    subresources:
      status: {}

---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: syncclusters.lockstep.dev
spec:
  group: lockstep.dev
  names:
    categories:
    - all
    kind: SyncCluster
    plural: syncclusters
    shortNames:
    - sync
    singular: synccluster
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: Desired nodes
      jsonPath: .spec.nodes
      name: Nodes
      type: integer
    - description: Nodes that serve
      jsonPath: .status.readyNodes
      name: Ready
      type: integer
    - description: Shards, the one of the cluster's own tables included
      jsonPath: .status.shards.total
      name: Shards
      type: integer
    - description: Shards that serve nobody
      jsonPath: .status.shards.leaderless
      name: Leaderless
      type: integer
    - description: The image of the nodes
      jsonPath: .status.currentImage
      name: Image
      type: string
    - description: What the operator is doing
      jsonPath: .status.phase
      name: Status
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A Lockstep cluster, reconciled by the operator.
        properties:
          spec:
            description: "A Lockstep cluster: distributed locks that stay safe when machines fail."
            properties:
              affinity:
                description: "Where pods may run, in addition to what `separation` asks for. Default: anywhere."
                nullable: true
                properties:
                  nodeAffinity:
                    description: Describes node affinity scheduling rules for the pod.
                    properties:
                      preferredDuringSchedulingIgnoredDuringExecution:
                        description: >-
                          The scheduler will prefer to schedule pods to nodes that satisfy the affinity
                          expressions specified by this field, but it may choose a node that violates one or
                          more of the expressions. The node that is most preferred is the one with the
                          greatest sum of weights, i.e. for each node that meets all of the scheduling
                          requirements (resource request, requiredDuringScheduling affinity expressions, etc.),
                          compute a sum by iterating through the elements of this field and adding "weight"
                          to the sum if the node matches the corresponding matchExpressions; the node(s)
                          with the highest sum are the most preferred.
                        items:
                          description: >-
                            An empty preferred scheduling term matches all objects with implicit weight 0
                            (i.e. it's a no-op). A null preferred scheduling term matches no objects (i.e. is
                            also a no-op).
                          properties:
                            preference:
                              description: A node selector term, associated with the corresponding weight.
                              properties:
                                matchExpressions:
                                  description: A list of node selector requirements by node's labels.
                                  items:
                                    description: >-
                                      A node selector requirement is a selector that contains values, a key, and an
                                      operator that relates the key and values.
                                    properties:
                                      key:
                                        description: The label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: >-
                                          Represents a key's relationship to a set of values. Valid operators are In,
                                          NotIn, Exists, DoesNotExist. Gt, and Lt.
                                        type: string
                                      values:
                                        description: >-
                                          An array of string values. If the operator is In or NotIn, the values array
                                          must be non-empty. If the operator is Exists or DoesNotExist, the values array must
                                          be empty. If the operator is Gt or Lt, the values array must have a single
                                          element, which will be interpreted as an integer. This array is replaced during a
                                          strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchFields:
                                  description: A list of node selector requirements by node's fields.
                                  items:
                                    description: >-
                                      A node selector requirement is a selector that contains values, a key, and an
                                      operator that relates the key and values.
                                    properties:
                                      key:
                                        description: The label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: >-
                                          Represents a key's relationship to a set of values. Valid operators are In,
                                          NotIn, Exists, DoesNotExist. Gt, and Lt.
                                        type: string
                                      values:
                                        description: >-
                                          An array of string values. If the operator is In or NotIn, the values array
                                          must be non-empty. If the operator is Exists or DoesNotExist, the values array must
                                          be empty. If the operator is Gt or Lt, the values array must have a single
                                          element, which will be interpreted as an integer. This array is replaced during a
                                          strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                              type: object
                            weight:
                              description: >-
                                Weight associated with matching the corresponding nodeSelectorTerm, in the
                                range 1-100.
                              format: int32
                              type: integer
                          required:
                          - preference
                          - weight
                          type: object
                        type: array
                      requiredDuringSchedulingIgnoredDuringExecution:
                        description: >-
                          If the affinity requirements specified by this field are not met at scheduling
                          time, the pod will not be scheduled onto the node. If the affinity requirements
                          specified by this field cease to be met at some point during pod execution (e.g.
                          due to an update), the system may or may not try to eventually evict the pod from
                          its node.
                        properties:
                          nodeSelectorTerms:
                            description: Required. A list of node selector terms. The terms are ORed.
                            items:
                              description: >-
                                A null or empty node selector term matches no objects. The requirements of them
                                are ANDed. The TopologySelectorTerm type implements a subset of the
                                NodeSelectorTerm.
                              properties:
                                matchExpressions:
                                  description: A list of node selector requirements by node's labels.
                                  items:
                                    description: >-
                                      A node selector requirement is a selector that contains values, a key, and an
                                      operator that relates the key and values.
                                    properties:
                                      key:
                                        description: The label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: >-
                                          Represents a key's relationship to a set of values. Valid operators are In,
                                          NotIn, Exists, DoesNotExist. Gt, and Lt.
                                        type: string
                                      values:
                                        description: >-
                                          An array of string values. If the operator is In or NotIn, the values array
                                          must be non-empty. If the operator is Exists or DoesNotExist, the values array must
                                          be empty. If the operator is Gt or Lt, the values array must have a single
                                          element, which will be interpreted as an integer. This array is replaced during a
                                          strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchFields:
                                  description: A list of node selector requirements by node's fields.
                                  items:
                                    description: >-
                                      A node selector requirement is a selector that contains values, a key, and an
                                      operator that relates the key and values.
                                    properties:
                                      key:
                                        description: The label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: >-
                                          Represents a key's relationship to a set of values. Valid operators are In,
                                          NotIn, Exists, DoesNotExist. Gt, and Lt.
                                        type: string
                                      values:
                                        description: >-
                                          An array of string values. If the operator is In or NotIn, the values array
                                          must be non-empty. If the operator is Exists or DoesNotExist, the values array must
                                          be empty. If the operator is Gt or Lt, the values array must have a single
                                          element, which will be interpreted as an integer. This array is replaced during a
                                          strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                              type: object
                            type: array
                        required:
                        - nodeSelectorTerms
                        type: object
                    type: object
                  podAffinity:
                    description: >-
                      Describes pod affinity scheduling rules (e.g. co-locate this pod in the same
                      node, zone, etc. as some other pod(s)).
                    properties:
                      preferredDuringSchedulingIgnoredDuringExecution:
                        description: >-
                          The scheduler will prefer to schedule pods to nodes that satisfy the affinity
                          expressions specified by this field, but it may choose a node that violates one or
                          more of the expressions. The node that is most preferred is the one with the
                          greatest sum of weights, i.e. for each node that meets all of the scheduling
                          requirements (resource request, requiredDuringScheduling affinity expressions, etc.),
                          compute a sum by iterating through the elements of this field and adding "weight"
                          to the sum if the node has pods which matches the corresponding podAffinityTerm;
                          the node(s) with the highest sum are the most preferred.
                        items:
                          description: >-
                            The weights of all of the matched WeightedPodAffinityTerm fields are added
                            per-node to find the most preferred node(s)
                          properties:
                            podAffinityTerm:
                              description: Required. A pod affinity term, associated with the corresponding weight.
                              properties:
                                labelSelector:
                                  description: >-
                                    A label query over a set of resources, in this case pods. If it's null, this
                                    PodAffinityTerm matches with no Pods.
                                  properties:
                                    matchExpressions:
                                      description: >-
                                        matchExpressions is a list of label selector requirements. The requirements are
                                        ANDed.
                                      items:
                                        description: >-
                                          A label selector requirement is a selector that contains values, a key, and an
                                          operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: >-
                                              operator represents a key's relationship to a set of values. Valid operators
                                              are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: >-
                                              values is an array of string values. If the operator is In or NotIn, the values
                                              array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                              array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: >-
                                        matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                        matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                        "key", the operator is "In", and the values array contains only "value". The
                                        requirements are ANDed.
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  description: >-
                                    MatchLabelKeys is a set of pod label keys to select which pods will be taken
                                    into consideration. The keys are used to lookup values from the incoming pod
                                    labels, those key-value labels are merged with `labelSelector` as `key in (value)` to
                                    select the group of existing pods which pods will be taken into consideration for
                                    the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod
                                    labels will be ignored. The default value is empty. The same key is forbidden to
                                    exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be
                                    set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  description: >-
                                    MismatchLabelKeys is a set of pod label keys to select which pods will be taken
                                    into consideration. The keys are used to lookup values from the incoming pod
                                    labels, those key-value labels are merged with `labelSelector` as `key notin
                                    (value)` to select the group of existing pods which pods will be taken into
                                    consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the
                                    incoming pod labels will be ignored. The default value is empty. The same key is
                                    forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys
                                    cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  description: >-
                                    A label query over the set of namespaces that the term applies to. The term is
                                    applied to the union of the namespaces selected by this field and the ones listed
                                    in the namespaces field. null selector and null or empty namespaces list means
                                    "this pod's namespace". An empty selector ({}) matches all namespaces.
                                  properties:
                                    matchExpressions:
                                      description: >-
                                        matchExpressions is a list of label selector requirements. The requirements are
                                        ANDed.
                                      items:
                                        description: >-
                                          A label selector requirement is a selector that contains values, a key, and an
                                          operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: >-
                                              operator represents a key's relationship to a set of values. Valid operators
                                              are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: >-
                                              values is an array of string values. If the operator is In or NotIn, the values
                                              array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                              array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: >-
                                        matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                        matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                        "key", the operator is "In", and the values array contains only "value". The
                                        requirements are ANDed.
                                      type: object
                                  type: object
                                namespaces:
                                  description: >-
                                    namespaces specifies a static list of namespace names that the term applies to.
                                    The term is applied to the union of the namespaces listed in this field and the
                                    ones selected by namespaceSelector. null or empty namespaces list and null
                                    namespaceSelector means "this pod's namespace".
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  description: >-
                                    This pod should be co-located (affinity) or not co-located (anti-affinity) with
                                    the pods matching the labelSelector in the specified namespaces, where
                                    co-located is defined as running on a node whose value of the label with key topologyKey
                                    matches that of any node on which any of the selected pods is running. Empty
                                    topologyKey is not allowed.
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            weight:
                              description: >-
                                weight associated with matching the corresponding podAffinityTerm, in the range
                                1-100.
                              format: int32
                              type: integer
                          required:
                          - podAffinityTerm
                          - weight
                          type: object
                        type: array
                      requiredDuringSchedulingIgnoredDuringExecution:
                        description: >-
                          If the affinity requirements specified by this field are not met at scheduling
                          time, the pod will not be scheduled onto the node. If the affinity requirements
                          specified by this field cease to be met at some point during pod execution (e.g.
                          due to a pod label update), the system may or may not try to eventually evict the
                          pod from its node. When there are multiple elements, the lists of nodes
                          corresponding to each podAffinityTerm are intersected, i.e. all terms must be satisfied.
                        items:
                          description: >-
                            Defines a set of pods (namely those matching the labelSelector relative to the
                            given namespace(s)) that this pod should be co-located (affinity) or not
                            co-located (anti-affinity) with, where co-located is defined as running on a node whose
                            value of the label with key <topologyKey> matches that of any node on which a pod
                            of the set of pods is running
                          properties:
                            labelSelector:
                              description: >-
                                A label query over a set of resources, in this case pods. If it's null, this
                                PodAffinityTerm matches with no Pods.
                              properties:
                                matchExpressions:
                                  description: >-
                                    matchExpressions is a list of label selector requirements. The requirements are
                                    ANDed.
                                  items:
                                    description: >-
                                      A label selector requirement is a selector that contains values, a key, and an
                                      operator that relates the key and values.
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: >-
                                          operator represents a key's relationship to a set of values. Valid operators
                                          are In, NotIn, Exists and DoesNotExist.
                                        type: string
                                      values:
                                        description: >-
                                          values is an array of string values. If the operator is In or NotIn, the values
                                          array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                          array must be empty. This array is replaced during a strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  description: >-
                                    matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                    matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                    "key", the operator is "In", and the values array contains only "value". The
                                    requirements are ANDed.
                                  type: object
                              type: object
                            matchLabelKeys:
                              description: >-
                                MatchLabelKeys is a set of pod label keys to select which pods will be taken
                                into consideration. The keys are used to lookup values from the incoming pod
                                labels, those key-value labels are merged with `labelSelector` as `key in (value)` to
                                select the group of existing pods which pods will be taken into consideration for
                                the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod
                                labels will be ignored. The default value is empty. The same key is forbidden to
                                exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be
                                set when labelSelector isn't set.
                              items:
                                type: string
                              type: array
                            mismatchLabelKeys:
                              description: >-
                                MismatchLabelKeys is a set of pod label keys to select which pods will be taken
                                into consideration. The keys are used to lookup values from the incoming pod
                                labels, those key-value labels are merged with `labelSelector` as `key notin
                                (value)` to select the group of existing pods which pods will be taken into
                                consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the
                                incoming pod labels will be ignored. The default value is empty. The same key is
                                forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys
                                cannot be set when labelSelector isn't set.
                              items:
                                type: string
                              type: array
                            namespaceSelector:
                              description: >-
                                A label query over the set of namespaces that the term applies to. The term is
                                applied to the union of the namespaces selected by this field and the ones listed
                                in the namespaces field. null selector and null or empty namespaces list means
                                "this pod's namespace". An empty selector ({}) matches all namespaces.
                              properties:
                                matchExpressions:
                                  description: >-
                                    matchExpressions is a list of label selector requirements. The requirements are
                                    ANDed.
                                  items:
                                    description: >-
                                      A label selector requirement is a selector that contains values, a key, and an
                                      operator that relates the key and values.
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: >-
                                          operator represents a key's relationship to a set of values. Valid operators
                                          are In, NotIn, Exists and DoesNotExist.
                                        type: string
                                      values:
                                        description: >-
                                          values is an array of string values. If the operator is In or NotIn, the values
                                          array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                          array must be empty. This array is replaced during a strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  description: >-
                                    matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                    matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                    "key", the operator is "In", and the values array contains only "value". The
                                    requirements are ANDed.
                                  type: object
                              type: object
                            namespaces:
                              description: >-
                                namespaces specifies a static list of namespace names that the term applies to.
                                The term is applied to the union of the namespaces listed in this field and the
                                ones selected by namespaceSelector. null or empty namespaces list and null
                                namespaceSelector means "this pod's namespace".
                              items:
                                type: string
                              type: array
                            topologyKey:
                              description: >-
                                This pod should be co-located (affinity) or not co-located (anti-affinity) with
                                the pods matching the labelSelector in the specified namespaces, where
                                co-located is defined as running on a node whose value of the label with key topologyKey
                                matches that of any node on which any of the selected pods is running. Empty
                                topologyKey is not allowed.
                              type: string
                          required:
                          - topologyKey
                          type: object
                        type: array
                    type: object
                  podAntiAffinity:
                    description: >-
                      Describes pod anti-affinity scheduling rules (e.g. avoid putting this pod in
                      the same node, zone, etc. as some other pod(s)).
                    properties:
                      preferredDuringSchedulingIgnoredDuringExecution:
                        description: >-
                          The scheduler will prefer to schedule pods to nodes that satisfy the
                          anti-affinity expressions specified by this field, but it may choose a node that violates
                          one or more of the expressions. The node that is most preferred is the one with
                          the greatest sum of weights, i.e. for each node that meets all of the scheduling
                          requirements (resource request, requiredDuringScheduling anti-affinity expressions,
                          etc.), compute a sum by iterating through the elements of this field and adding
                          "weight" to the sum if the node has pods which matches the corresponding
                          podAffinityTerm; the node(s) with the highest sum are the most preferred.
                        items:
                          description: >-
                            The weights of all of the matched WeightedPodAffinityTerm fields are added
                            per-node to find the most preferred node(s)
                          properties:
                            podAffinityTerm:
                              description: Required. A pod affinity term, associated with the corresponding weight.
                              properties:
                                labelSelector:
                                  description: >-
                                    A label query over a set of resources, in this case pods. If it's null, this
                                    PodAffinityTerm matches with no Pods.
                                  properties:
                                    matchExpressions:
                                      description: >-
                                        matchExpressions is a list of label selector requirements. The requirements are
                                        ANDed.
                                      items:
                                        description: >-
                                          A label selector requirement is a selector that contains values, a key, and an
                                          operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: >-
                                              operator represents a key's relationship to a set of values. Valid operators
                                              are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: >-
                                              values is an array of string values. If the operator is In or NotIn, the values
                                              array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                              array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: >-
                                        matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                        matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                        "key", the operator is "In", and the values array contains only "value". The
                                        requirements are ANDed.
                                      type: object
                                  type: object
                                matchLabelKeys:
                                  description: >-
                                    MatchLabelKeys is a set of pod label keys to select which pods will be taken
                                    into consideration. The keys are used to lookup values from the incoming pod
                                    labels, those key-value labels are merged with `labelSelector` as `key in (value)` to
                                    select the group of existing pods which pods will be taken into consideration for
                                    the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod
                                    labels will be ignored. The default value is empty. The same key is forbidden to
                                    exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be
                                    set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                mismatchLabelKeys:
                                  description: >-
                                    MismatchLabelKeys is a set of pod label keys to select which pods will be taken
                                    into consideration. The keys are used to lookup values from the incoming pod
                                    labels, those key-value labels are merged with `labelSelector` as `key notin
                                    (value)` to select the group of existing pods which pods will be taken into
                                    consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the
                                    incoming pod labels will be ignored. The default value is empty. The same key is
                                    forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys
                                    cannot be set when labelSelector isn't set.
                                  items:
                                    type: string
                                  type: array
                                namespaceSelector:
                                  description: >-
                                    A label query over the set of namespaces that the term applies to. The term is
                                    applied to the union of the namespaces selected by this field and the ones listed
                                    in the namespaces field. null selector and null or empty namespaces list means
                                    "this pod's namespace". An empty selector ({}) matches all namespaces.
                                  properties:
                                    matchExpressions:
                                      description: >-
                                        matchExpressions is a list of label selector requirements. The requirements are
                                        ANDed.
                                      items:
                                        description: >-
                                          A label selector requirement is a selector that contains values, a key, and an
                                          operator that relates the key and values.
                                        properties:
                                          key:
                                            description: key is the label key that the selector applies to.
                                            type: string
                                          operator:
                                            description: >-
                                              operator represents a key's relationship to a set of values. Valid operators
                                              are In, NotIn, Exists and DoesNotExist.
                                            type: string
                                          values:
                                            description: >-
                                              values is an array of string values. If the operator is In or NotIn, the values
                                              array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                              array must be empty. This array is replaced during a strategic merge patch.
                                            items:
                                              type: string
                                            type: array
                                        required:
                                        - key
                                        - operator
                                        type: object
                                      type: array
                                    matchLabels:
                                      additionalProperties:
                                        type: string
                                      description: >-
                                        matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                        matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                        "key", the operator is "In", and the values array contains only "value". The
                                        requirements are ANDed.
                                      type: object
                                  type: object
                                namespaces:
                                  description: >-
                                    namespaces specifies a static list of namespace names that the term applies to.
                                    The term is applied to the union of the namespaces listed in this field and the
                                    ones selected by namespaceSelector. null or empty namespaces list and null
                                    namespaceSelector means "this pod's namespace".
                                  items:
                                    type: string
                                  type: array
                                topologyKey:
                                  description: >-
                                    This pod should be co-located (affinity) or not co-located (anti-affinity) with
                                    the pods matching the labelSelector in the specified namespaces, where
                                    co-located is defined as running on a node whose value of the label with key topologyKey
                                    matches that of any node on which any of the selected pods is running. Empty
                                    topologyKey is not allowed.
                                  type: string
                              required:
                              - topologyKey
                              type: object
                            weight:
                              description: >-
                                weight associated with matching the corresponding podAffinityTerm, in the range
                                1-100.
                              format: int32
                              type: integer
                          required:
                          - podAffinityTerm
                          - weight
                          type: object
                        type: array
                      requiredDuringSchedulingIgnoredDuringExecution:
                        description: >-
                          If the anti-affinity requirements specified by this field are not met at
                          scheduling time, the pod will not be scheduled onto the node. If the anti-affinity
                          requirements specified by this field cease to be met at some point during pod
                          execution (e.g. due to a pod label update), the system may or may not try to eventually
                          evict the pod from its node. When there are multiple elements, the lists of nodes
                          corresponding to each podAffinityTerm are intersected, i.e. all terms must be
                          satisfied.
                        items:
                          description: >-
                            Defines a set of pods (namely those matching the labelSelector relative to the
                            given namespace(s)) that this pod should be co-located (affinity) or not
                            co-located (anti-affinity) with, where co-located is defined as running on a node whose
                            value of the label with key <topologyKey> matches that of any node on which a pod
                            of the set of pods is running
                          properties:
                            labelSelector:
                              description: >-
                                A label query over a set of resources, in this case pods. If it's null, this
                                PodAffinityTerm matches with no Pods.
                              properties:
                                matchExpressions:
                                  description: >-
                                    matchExpressions is a list of label selector requirements. The requirements are
                                    ANDed.
                                  items:
                                    description: >-
                                      A label selector requirement is a selector that contains values, a key, and an
                                      operator that relates the key and values.
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: >-
                                          operator represents a key's relationship to a set of values. Valid operators
                                          are In, NotIn, Exists and DoesNotExist.
                                        type: string
                                      values:
                                        description: >-
                                          values is an array of string values. If the operator is In or NotIn, the values
                                          array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                          array must be empty. This array is replaced during a strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  description: >-
                                    matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                    matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                    "key", the operator is "In", and the values array contains only "value". The
                                    requirements are ANDed.
                                  type: object
                              type: object
                            matchLabelKeys:
                              description: >-
                                MatchLabelKeys is a set of pod label keys to select which pods will be taken
                                into consideration. The keys are used to lookup values from the incoming pod
                                labels, those key-value labels are merged with `labelSelector` as `key in (value)` to
                                select the group of existing pods which pods will be taken into consideration for
                                the incoming pod's pod (anti) affinity. Keys that don't exist in the incoming pod
                                labels will be ignored. The default value is empty. The same key is forbidden to
                                exist in both matchLabelKeys and labelSelector. Also, matchLabelKeys cannot be
                                set when labelSelector isn't set.
                              items:
                                type: string
                              type: array
                            mismatchLabelKeys:
                              description: >-
                                MismatchLabelKeys is a set of pod label keys to select which pods will be taken
                                into consideration. The keys are used to lookup values from the incoming pod
                                labels, those key-value labels are merged with `labelSelector` as `key notin
                                (value)` to select the group of existing pods which pods will be taken into
                                consideration for the incoming pod's pod (anti) affinity. Keys that don't exist in the
                                incoming pod labels will be ignored. The default value is empty. The same key is
                                forbidden to exist in both mismatchLabelKeys and labelSelector. Also, mismatchLabelKeys
                                cannot be set when labelSelector isn't set.
                              items:
                                type: string
                              type: array
                            namespaceSelector:
                              description: >-
                                A label query over the set of namespaces that the term applies to. The term is
                                applied to the union of the namespaces selected by this field and the ones listed
                                in the namespaces field. null selector and null or empty namespaces list means
                                "this pod's namespace". An empty selector ({}) matches all namespaces.
                              properties:
                                matchExpressions:
                                  description: >-
                                    matchExpressions is a list of label selector requirements. The requirements are
                                    ANDed.
                                  items:
                                    description: >-
                                      A label selector requirement is a selector that contains values, a key, and an
                                      operator that relates the key and values.
                                    properties:
                                      key:
                                        description: key is the label key that the selector applies to.
                                        type: string
                                      operator:
                                        description: >-
                                          operator represents a key's relationship to a set of values. Valid operators
                                          are In, NotIn, Exists and DoesNotExist.
                                        type: string
                                      values:
                                        description: >-
                                          values is an array of string values. If the operator is In or NotIn, the values
                                          array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                          array must be empty. This array is replaced during a strategic merge patch.
                                        items:
                                          type: string
                                        type: array
                                    required:
                                    - key
                                    - operator
                                    type: object
                                  type: array
                                matchLabels:
                                  additionalProperties:
                                    type: string
                                  description: >-
                                    matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                    matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                    "key", the operator is "In", and the values array contains only "value". The
                                    requirements are ANDed.
                                  type: object
                              type: object
                            namespaces:
                              description: >-
                                namespaces specifies a static list of namespace names that the term applies to.
                                The term is applied to the union of the namespaces listed in this field and the
                                ones selected by namespaceSelector. null or empty namespaces list and null
                                namespaceSelector means "this pod's namespace".
                              items:
                                type: string
                              type: array
                            topologyKey:
                              description: >-
                                This pod should be co-located (affinity) or not co-located (anti-affinity) with
                                the pods matching the labelSelector in the specified namespaces, where
                                co-located is defined as running on a node whose value of the label with key topologyKey
                                matches that of any node on which any of the selected pods is running. Empty
                                topologyKey is not allowed.
                              type: string
                          required:
                          - topologyKey
                          type: object
                        type: array
                    type: object
                type: object
              allowedNamespaces:
                description: |-
                  Other namespaces whose queues, caches and users may refer to this cluster; `{}` selects all. Each gets only the
                  names that begin with its own name and a dot. Default none.
                nullable: true
                properties:
                  matchExpressions:
                    description: >-
                      matchExpressions is a list of label selector requirements. The requirements are
                      ANDed.
                    items:
                      description: >-
                        A label selector requirement is a selector that contains values, a key, and an
                        operator that relates the key and values.
                      properties:
                        key:
                          description: key is the label key that the selector applies to.
                          type: string
                        operator:
                          description: >-
                            operator represents a key's relationship to a set of values. Valid operators
                            are In, NotIn, Exists and DoesNotExist.
                          type: string
                        values:
                          description: >-
                            values is an array of string values. If the operator is In or NotIn, the values
                            array must be non-empty. If the operator is Exists or DoesNotExist, the values
                            array must be empty. This array is replaced during a strategic merge patch.
                          items:
                            type: string
                          type: array
                      required:
                      - key
                      - operator
                      type: object
                    type: array
                  matchLabels:
                    additionalProperties:
                      type: string
                    description: >-
                      matchLabels is a map of {key,value} pairs. A single {key,value} in the
                      matchLabels map is equivalent to an element of matchExpressions, whose key field is
                      "key", the operator is "In", and the values array contains only "value". The
                      requirements are ANDed.
                    type: object
                type: object
              auth:
                description: "How callers prove who they are. Default: with TLS, by a certificate or a token. A change restarts the nodes."
                nullable: true
                properties:
                  adminSecretName:
                    description: |-
                      A Secret whose entry `token` is the administrator's token: `admin.` and 64 random hexadecimal digits.
                      Default: the operator makes one.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  enabled:
                    description: "Whether callers must prove who they are. Default: `true` if the cluster requires TLS, which this needs."
                    nullable: true
                    type: boolean
                  oidc:
                    description: "Also accept tokens of an OpenID Connect provider. Default: not accepted."
                    nullable: true
                    properties:
                      audience:
                        description: The audience that a token must name.
                        maxLength: 253
                        minLength: 1
                        type: string
                      caSecretName:
                        description: "A Secret whose `ca.crt` has certified that server. Default: the public CAs."
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      groupsClaim:
                        description: The claim with a caller's groups, as a name or a JSON pointer. Default `groups`.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      issuer:
                        description: The issuer that a token must name.
                        maxLength: 2048
                        minLength: 1
                        type: string
                      jwksUrl:
                        description: "Where the provider publishes its keys: an `https` URL."
                        pattern: ^https://.+$
                        type: string
                    required:
                    - audience
                    - issuer
                    - jwksUrl
                    type: object
                  serviceAccountTokens:
                    description: |-
                      Also accept tokens of Kubernetes ServiceAccounts. The nodes' own ServiceAccount needs the right to create
                      `tokenreviews`. Default: not accepted.
                    nullable: true
                    properties:
                      audience:
                        description: The audience that a token must name. Give each cluster its own.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - audience
                    type: object
                type: object
              bootstrap:
                description: "What a new cluster starts from. A cluster that has volumes already ignores it. Default: it starts empty."
                nullable: true
                properties:
                  recovery:
                    description: A backup. Clients are kept out until it is restored.
                    properties:
                      backupRef:
                        description: A `SyncBackup` in this namespace.
                        nullable: true
                        properties:
                          name:
                            description: Its name.
                            maxLength: 253
                            minLength: 1
                            pattern: ^[a-z0-9][-.a-z0-9]*$
                            type: string
                        required:
                        - name
                        type: object
                      latest:
                        description: |-
                          The latest backup in a store, if there is one; otherwise the cluster starts empty. A store that cannot be read
                          never counts as empty.
                        nullable: true
                        properties:
                          cluster:
                            description: "The cluster whose backups count, as `NAMESPACE/NAME`. Default: this cluster's own namespace and name."
                            maxLength: 317
                            nullable: true
                            pattern: ^[a-z0-9][-a-z0-9]*/[a-z0-9][-.a-z0-9]*$
                            type: string
                          store:
                            description: The store.
                            properties:
                              azure:
                                description: A container of Azure Blob Storage.
                                nullable: true
                                properties:
                                  account:
                                    description: The storage account.
                                    maxLength: 24
                                    pattern: ^[a-z0-9]{3,24}$
                                    type: string
                                  container:
                                    description: The container's name. It must exist.
                                    maxLength: 63
                                    minLength: 1
                                    type: string
                                  endpoint:
                                    description: The account's URL. Default `https://ACCOUNT.blob.core.windows.net`.
                                    maxLength: 2048
                                    nullable: true
                                    pattern: ^https?://[^@]+$
                                    type: string
                                  prefix:
                                    description: A folder in it. Default none.
                                    maxLength: 512
                                    minLength: 1
                                    nullable: true
                                    type: string
                                  secretName:
                                    description: |-
                                      A Secret with `AZURE_STORAGE_ACCOUNT_KEY`, and with `ca.crt` if the endpoint has a private CA. Default: Microsoft
                                      Entra Workload ID, as `serviceAccountName`.
                                    maxLength: 253
                                    minLength: 1
                                    nullable: true
                                    type: string
                                required:
                                - account
                                - container
                                type: object
                              encryption:
                                description: "Encrypts backups before they leave their pod. Default: not encrypted."
                                nullable: true
                                properties:
                                  secretName:
                                    description: |-
                                      A Secret whose entry `keys` has one key a line, each 64 hexadecimal digits. The first key encrypts. Keep a copy
                                      elsewhere: without it the data is lost.
                                    maxLength: 253
                                    minLength: 1
                                    type: string
                                required:
                                - secretName
                                type: object
                              gcs:
                                description: A bucket of Google Cloud Storage.
                                nullable: true
                                properties:
                                  bucket:
                                    description: Its name. It must exist.
                                    maxLength: 253
                                    minLength: 1
                                    type: string
                                  endpoint:
                                    description: The service's XML API. Default `https://storage.googleapis.com`.
                                    maxLength: 2048
                                    nullable: true
                                    pattern: ^https?://[^@]+$
                                    type: string
                                  prefix:
                                    description: A folder in it. Default none.
                                    maxLength: 512
                                    minLength: 1
                                    nullable: true
                                    type: string
                                  secretName:
                                    description: |-
                                      A Secret with a service account's key in `key.json`, and with `ca.crt` if the endpoint has a private CA. Default:
                                      GKE's workload identity, as `serviceAccountName`.
                                    maxLength: 253
                                    minLength: 1
                                    nullable: true
                                    type: string
                                required:
                                - bucket
                                type: object
                              podAnnotations:
                                additionalProperties:
                                  type: string
                                description: >-
                                  Annotations of the pods that use the store. Keep a service mesh's sidecar out
                                  with them, or their Jobs never end.
                                type: object
                              podLabels:
                                additionalProperties:
                                  type: string
                                description: More labels of these pods.
                                type: object
                              proxy:
                                description: The HTTP proxy through which a bucket or container is reached. Default none.
                                nullable: true
                                properties:
                                  secretName:
                                    description: |-
                                      A Secret with the proxy's `url`, such as `http://USER:PASSWORD@proxy.example.com:3128`, and with `ca.crt` if the
                                      proxy presents certificates of a private CA.
                                    maxLength: 253
                                    minLength: 1
                                    type: string
                                required:
                                - secretName
                                type: object
                              s3:
                                description: A bucket of S3, or of a compatible service.
                                nullable: true
                                properties:
                                  bucket:
                                    description: Its name. It must exist.
                                    maxLength: 253
                                    minLength: 1
                                    type: string
                                  checksums:
                                    description: "Send SHA-256 checksums, which a bucket with Object Lock requires. Default: only to Amazon's service."
                                    nullable: true
                                    type: boolean
                                  endpoint:
                                    description: "The service, such as `https://s3.example.com`. Default: Amazon's."
                                    maxLength: 2048
                                    nullable: true
                                    pattern: ^https?://[^@]+$
                                    type: string
                                  prefix:
                                    description: A folder in it. Default none.
                                    maxLength: 512
                                    minLength: 1
                                    nullable: true
                                    type: string
                                  region:
                                    description: Its region. Default `us-east-1`.
                                    maxLength: 253
                                    minLength: 1
                                    nullable: true
                                    type: string
                                  secretName:
                                    description: |-
                                      A Secret with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`; with `AWS_SESSION_TOKEN` if they are temporary, and
                                      `ca.crt` if the endpoint has a private CA. Default: the pod's workload identity.
                                    maxLength: 253
                                    minLength: 1
                                    nullable: true
                                    type: string
                                  virtualHosted:
                                    description: Address the bucket as `BUCKET.HOST` instead of `HOST/BUCKET`. Default `false`.
                                    nullable: true
                                    type: boolean
                                required:
                                - bucket
                                type: object
                              serviceAccountName:
                                description: >-
                                  The ServiceAccount of the pods that use the store, for a cloud's workload
                                  identity. Default `default`.
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                type: string
                              volume:
                                description: A volume.
                                nullable: true
                                properties:
                                  claimName:
                                    description: Its PersistentVolumeClaim. It must exist.
                                    maxLength: 253
                                    minLength: 1
                                    type: string
                                required:
                                - claimName
                                type: object
                            type: object
                            x-kubernetes-validations:
                            - message: set either s3, azure, gcs or volume
                              rule: "[has(self.s3), has(self.azure), has(self.gcs), has(self.volume)].exists_one(it, it)"
                        required:
                        - store
                        type: object
                      source:
                        description: >-
                          A file in a store, such as a backup from another namespace or another
                          Kubernetes.
                        nullable: true
                        properties:
                          file:
                            description: "The file in it: `status.file` of its `SyncBackup`."
                            maxLength: 1024
                            minLength: 1
                            type: string
                          sha256:
                            description: "Its checksum: `status.sha256` of its `SyncBackup`. Default: only the checksums inside the file are verified."
                            nullable: true
                            pattern: ^[0-9a-f]{64}$
                            type: string
                          store:
                            description: The store.
                            properties:
                              azure:
                                description: A container of Azure Blob Storage.
                                nullable: true
                                properties:
                                  account:
                                    description: The storage account.
                                    maxLength: 24
                                    pattern: ^[a-z0-9]{3,24}$
                                    type: string
                                  container:
                                    description: The container's name. It must exist.
                                    maxLength: 63
                                    minLength: 1
                                    type: string
                                  endpoint:
                                    description: The account's URL. Default `https://ACCOUNT.blob.core.windows.net`.
                                    maxLength: 2048
                                    nullable: true
                                    pattern: ^https?://[^@]+$
                                    type: string
                                  prefix:
                                    description: A folder in it. Default none.
                                    maxLength: 512
                                    minLength: 1
                                    nullable: true
                                    type: string
                                  secretName:
                                    description: |-
                                      A Secret with `AZURE_STORAGE_ACCOUNT_KEY`, and with `ca.crt` if the endpoint has a private CA. Default: Microsoft
                                      Entra Workload ID, as `serviceAccountName`.
                                    maxLength: 253
                                    minLength: 1
                                    nullable: true
                                    type: string
                                required:
                                - account
                                - container
                                type: object
                              encryption:
                                description: "Encrypts backups before they leave their pod. Default: not encrypted."
                                nullable: true
                                properties:
                                  secretName:
                                    description: |-
                                      A Secret whose entry `keys` has one key a line, each 64 hexadecimal digits. The first key encrypts. Keep a copy
                                      elsewhere: without it the data is lost.
                                    maxLength: 253
                                    minLength: 1
                                    type: string
                                required:
                                - secretName
                                type: object
                              gcs:
                                description: A bucket of Google Cloud Storage.
                                nullable: true
                                properties:
                                  bucket:
                                    description: Its name. It must exist.
                                    maxLength: 253
                                    minLength: 1
                                    type: string
                                  endpoint:
                                    description: The service's XML API. Default `https://storage.googleapis.com`.
                                    maxLength: 2048
                                    nullable: true
                                    pattern: ^https?://[^@]+$
                                    type: string
                                  prefix:
                                    description: A folder in it. Default none.
                                    maxLength: 512
                                    minLength: 1
                                    nullable: true
                                    type: string
                                  secretName:
                                    description: |-
                                      A Secret with a service account's key in `key.json`, and with `ca.crt` if the endpoint has a private CA. Default:
                                      GKE's workload identity, as `serviceAccountName`.
                                    maxLength: 253
                                    minLength: 1
                                    nullable: true
                                    type: string
                                required:
                                - bucket
                                type: object
                              podAnnotations:
                                additionalProperties:
                                  type: string
                                description: >-
                                  Annotations of the pods that use the store. Keep a service mesh's sidecar out
                                  with them, or their Jobs never end.
                                type: object
                              podLabels:
                                additionalProperties:
                                  type: string
                                description: More labels of these pods.
                                type: object
                              proxy:
                                description: The HTTP proxy through which a bucket or container is reached. Default none.
                                nullable: true
                                properties:
                                  secretName:
                                    description: |-
                                      A Secret with the proxy's `url`, such as `http://USER:PASSWORD@proxy.example.com:3128`, and with `ca.crt` if the
                                      proxy presents certificates of a private CA.
                                    maxLength: 253
                                    minLength: 1
                                    type: string
                                required:
                                - secretName
                                type: object
                              s3:
                                description: A bucket of S3, or of a compatible service.
                                nullable: true
                                properties:
                                  bucket:
                                    description: Its name. It must exist.
                                    maxLength: 253
                                    minLength: 1
                                    type: string
                                  checksums:
                                    description: "Send SHA-256 checksums, which a bucket with Object Lock requires. Default: only to Amazon's service."
                                    nullable: true
                                    type: boolean
                                  endpoint:
                                    description: "The service, such as `https://s3.example.com`. Default: Amazon's."
                                    maxLength: 2048
                                    nullable: true
                                    pattern: ^https?://[^@]+$
                                    type: string
                                  prefix:
                                    description: A folder in it. Default none.
                                    maxLength: 512
                                    minLength: 1
                                    nullable: true
                                    type: string
                                  region:
                                    description: Its region. Default `us-east-1`.
                                    maxLength: 253
                                    minLength: 1
                                    nullable: true
                                    type: string
                                  secretName:
                                    description: |-
                                      A Secret with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`; with `AWS_SESSION_TOKEN` if they are temporary, and
                                      `ca.crt` if the endpoint has a private CA. Default: the pod's workload identity.
                                    maxLength: 253
                                    minLength: 1
                                    nullable: true
                                    type: string
                                  virtualHosted:
                                    description: Address the bucket as `BUCKET.HOST` instead of `HOST/BUCKET`. Default `false`.
                                    nullable: true
                                    type: boolean
                                required:
                                - bucket
                                type: object
                              serviceAccountName:
                                description: >-
                                  The ServiceAccount of the pods that use the store, for a cloud's workload
                                  identity. Default `default`.
                                maxLength: 253
                                minLength: 1
                                nullable: true
                                type: string
                              volume:
                                description: A volume.
                                nullable: true
                                properties:
                                  claimName:
                                    description: Its PersistentVolumeClaim. It must exist.
                                    maxLength: 253
                                    minLength: 1
                                    type: string
                                required:
                                - claimName
                                type: object
                            type: object
                            x-kubernetes-validations:
                            - message: set either s3, azure, gcs or volume
                              rule: "[has(self.s3), has(self.azure), has(self.gcs), has(self.volume)].exists_one(it, it)"
                        required:
                        - file
                        - store
                        type: object
                    type: object
                    x-kubernetes-validations:
                    - message: set either backupRef, source or latest
                      rule: "[has(self.backupRef), has(self.source), has(self.latest)].exists_one(it, it)"
                required:
                - recovery
                type: object
              cache:
                default:
                  defaults: {}
                description: Size and defaults of the cache. A change restarts the nodes, one at a time.
                properties:
                  capacity:
                    description: |-
                      Memory for cached values on each node: `1Mi` to `16Ti`, default `256Mi`, rounded down to whole MiB. It must be
                      less than `resources.limits.memory`.
                    nullable: true
                    pattern: ^[0-9]+(\.[0-9]+)?(Ki|Mi|Gi|Ti|k|M|G|T)?$
                    type: string
                  defaults:
                    default: {}
                    description: Settings of namespaces that do not have their own.
                    properties:
                      writePolicy:
                        description: "`WriteBack` (default), `WriteBackLocal` or `WriteThrough`: see `synccache.spec.writePolicy`."
                        enum:
                        - WriteBack
                        - WriteBackLocal
                        - WriteThrough
                        type: string
                    type: object
                type: object
              deletionProtection:
                description: |-
                  While `true`, Kubernetes 1.30 and later refuses to delete this object, unless its namespace is deleted. Default
                  `false`.
                nullable: true
                type: boolean
              encryption:
                description: "Encrypts the values on the nodes' volumes. Cannot be added or removed later. Default: not encrypted."
                nullable: true
                properties:
                  secretName:
                    description: |-
                      A Secret whose entry `keys` has one key a line, each 64 hexadecimal digits. The first key encrypts. Keep a copy
                      elsewhere: without it the data is lost.
                    maxLength: 253
                    minLength: 1
                    type: string
                required:
                - secretName
                type: object
              image:
                description: |-
                  The image of the nodes. Default: the one that the operator was installed with; an upgrade of the
                  operator then rolls the cluster.
                maxLength: 512
                minLength: 1
                nullable: true
                type: string
              imagePullPolicy:
                default: IfNotPresent
                description: When to pull the image. Default `IfNotPresent`.
                enum:
                - Always
                - IfNotPresent
                - Never
                type: string
              imagePullSecrets:
                description: "Secrets with credentials for the image's registry. Default: the names in the chart's `imagePullSecrets`."
                items:
                  description: >-
                    LocalObjectReference contains enough information to let you locate the
                    referenced object inside the same namespace.
                  properties:
                    name:
                      description: "Name of the referent. This field is effectively required, but due to backwards compatibility is allowed to be empty. Instances of this type with an empty value here are almost certainly wrong. More info: https://kubernetes.io/docs/concepts/overview/working-with-objects/names/#names"
                      type: string
                  required:
                  - name
                  type: object
                type: array
              inheritedLabels:
                additionalProperties:
                  type: string
                description: |-
                  Labels for the pods, the volume claims and all objects that the cluster owns. A change restarts the nodes.
                  Default none.
                type: object
              jobs:
                description: >-
                  The pods that save, restore and delete this cluster's backups. A change applies
                  to new Jobs.
                nullable: true
                properties:
                  nodeSelector:
                    additionalProperties:
                      type: string
                    description: "Labels of the machines that they may run on. Default: any machine."
                    type: object
                  priorityClassName:
                    description: Their PriorityClass. Default none.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  resources:
                    default: {}
                    description: |-
                      Their processor and memory. Each amount that you leave out has its default, fitted to the others and to the
                      namespace's LimitRanges.
                    properties:
                      limits:
                        additionalProperties:
                          x-kubernetes-int-or-string: true
                        description: "Limits by resource. Default `cpu: 500m` and `memory: 512Mi`."
                        type: object
                      requests:
                        additionalProperties:
                          x-kubernetes-int-or-string: true
                        description: "Requested amounts by resource. Default `cpu: 100m` and `memory: 128Mi`."
                        type: object
                    type: object
                type: object
              lockShards:
                description: |-
                  How many of the data shards keep locks and sessions. Default 1, which is fastest until locks keep one node
                  busy. Cannot be set, changed or removed later.
                format: uint32
                maximum: 1024.0
                minimum: 1.0
                nullable: true
                type: integer
                x-kubernetes-validations:
                - message: lockShards is fixed when the cluster is created
                  rule: self == oldSelf
              log:
                default:
                  filter: info,openraft=warn
                  format: json
                description: What the nodes log.
                properties:
                  filter:
                    default: info,openraft=warn
                    description: A `tracing` filter. Default `info,openraft=warn`.
                    maxLength: 1024
                    minLength: 1
                    type: string
                  format:
                    default: json
                    description: "`json` (default) or `text`."
                    enum:
                    - json
                    - text
                    type: string
                type: object
              maintenance:
                default:
                  inProgress: false
                description: Planned work on machines.
                properties:
                  inProgress:
                    default: false
                    description: |-
                      While `true`, no machine is given up, however long it is away. Everything else goes on, a replacement that has
                      begun too. Default `false`.
                    type: boolean
                type: object
              monitoring:
                default:
                  podMonitor: false
                description: Monitoring by Prometheus.
                properties:
                  labels:
                    additionalProperties:
                      type: string
                    description: Labels of the `PodMonitor`, by which Prometheus selects it. Default none.
                    type: object
                  podMonitor:
                    default: false
                    description: |-
                      Creates a `PodMonitor` for the Prometheus operator, if the API server knows that kind. Default
                      `false`.
                    type: boolean
                type: object
              networkPolicy:
                default:
                  enabled: true
                description: Who may connect.
                properties:
                  clients:
                    description: "Who may reach the client port 7400 and those of `protocols`, besides the nodes and the operator. Default: anybody."
                    items:
                      description: >-
                        NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain
                        combinations of fields are allowed
                      properties:
                        ipBlock:
                          description: >-
                            ipBlock defines policy on a particular IPBlock. If this field is set then
                            neither of the other fields can be.
                          properties:
                            cidr:
                              description: >-
                                cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24"
                                or "2001:db8::/64"
                              type: string
                            except:
                              description: >-
                                except is a slice of CIDRs that should not be included within an IPBlock Valid
                                examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected
                                if they are outside the cidr range
                              items:
                                type: string
                              type: array
                          required:
                          - cidr
                          type: object
                        namespaceSelector:
                          description: |-
                            namespaceSelector selects namespaces using cluster-scoped labels. This field follows standard label selector semantics; if present but empty, it selects all namespaces.

                            If podSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the namespaces selected by namespaceSelector. Otherwise it selects all pods in the namespaces selected by namespaceSelector.
                          properties:
                            matchExpressions:
                              description: >-
                                matchExpressions is a list of label selector requirements. The requirements are
                                ANDed.
                              items:
                                description: >-
                                  A label selector requirement is a selector that contains values, a key, and an
                                  operator that relates the key and values.
                                properties:
                                  key:
                                    description: key is the label key that the selector applies to.
                                    type: string
                                  operator:
                                    description: >-
                                      operator represents a key's relationship to a set of values. Valid operators
                                      are In, NotIn, Exists and DoesNotExist.
                                    type: string
                                  values:
                                    description: >-
                                      values is an array of string values. If the operator is In or NotIn, the values
                                      array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                      array must be empty. This array is replaced during a strategic merge patch.
                                    items:
                                      type: string
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: >-
                                matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                "key", the operator is "In", and the values array contains only "value". The
                                requirements are ANDed.
                              type: object
                          type: object
                        podSelector:
                          description: |-
                            podSelector is a label selector which selects pods. This field follows standard label selector semantics; if present but empty, it selects all pods.

                            If namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it selects the pods matching podSelector in the policy's own namespace.
                          properties:
                            matchExpressions:
                              description: >-
                                matchExpressions is a list of label selector requirements. The requirements are
                                ANDed.
                              items:
                                description: >-
                                  A label selector requirement is a selector that contains values, a key, and an
                                  operator that relates the key and values.
                                properties:
                                  key:
                                    description: key is the label key that the selector applies to.
                                    type: string
                                  operator:
                                    description: >-
                                      operator represents a key's relationship to a set of values. Valid operators
                                      are In, NotIn, Exists and DoesNotExist.
                                    type: string
                                  values:
                                    description: >-
                                      values is an array of string values. If the operator is In or NotIn, the values
                                      array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                      array must be empty. This array is replaced during a strategic merge patch.
                                    items:
                                      type: string
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: >-
                                matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                "key", the operator is "In", and the values array contains only "value". The
                                requirements are ANDed.
                              type: object
                          type: object
                      type: object
                    type: array
                  enabled:
                    default: true
                    description: |-
                      Creates a `NetworkPolicy` that admits only the cluster's own nodes to the peer port 7401. Default
                      `true`.
                    type: boolean
                  monitors:
                    description: |-
                      Who may reach port 7402, with metrics, the console and the HTTP gateway, besides the nodes and the operator.
                      Default: as `clients`.
                    items:
                      description: >-
                        NetworkPolicyPeer describes a peer to allow traffic to/from. Only certain
                        combinations of fields are allowed
                      properties:
                        ipBlock:
                          description: >-
                            ipBlock defines policy on a particular IPBlock. If this field is set then
                            neither of the other fields can be.
                          properties:
                            cidr:
                              description: >-
                                cidr is a string representing the IPBlock Valid examples are "192.168.1.0/24"
                                or "2001:db8::/64"
                              type: string
                            except:
                              description: >-
                                except is a slice of CIDRs that should not be included within an IPBlock Valid
                                examples are "192.168.1.0/24" or "2001:db8::/64" Except values will be rejected
                                if they are outside the cidr range
                              items:
                                type: string
                              type: array
                          required:
                          - cidr
                          type: object
                        namespaceSelector:
                          description: |-
                            namespaceSelector selects namespaces using cluster-scoped labels. This field follows standard label selector semantics; if present but empty, it selects all namespaces.

                            If podSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the namespaces selected by namespaceSelector. Otherwise it selects all pods in the namespaces selected by namespaceSelector.
                          properties:
                            matchExpressions:
                              description: >-
                                matchExpressions is a list of label selector requirements. The requirements are
                                ANDed.
                              items:
                                description: >-
                                  A label selector requirement is a selector that contains values, a key, and an
                                  operator that relates the key and values.
                                properties:
                                  key:
                                    description: key is the label key that the selector applies to.
                                    type: string
                                  operator:
                                    description: >-
                                      operator represents a key's relationship to a set of values. Valid operators
                                      are In, NotIn, Exists and DoesNotExist.
                                    type: string
                                  values:
                                    description: >-
                                      values is an array of string values. If the operator is In or NotIn, the values
                                      array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                      array must be empty. This array is replaced during a strategic merge patch.
                                    items:
                                      type: string
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: >-
                                matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                "key", the operator is "In", and the values array contains only "value". The
                                requirements are ANDed.
                              type: object
                          type: object
                        podSelector:
                          description: |-
                            podSelector is a label selector which selects pods. This field follows standard label selector semantics; if present but empty, it selects all pods.

                            If namespaceSelector is also set, then the NetworkPolicyPeer as a whole selects the pods matching podSelector in the Namespaces selected by NamespaceSelector. Otherwise it selects the pods matching podSelector in the policy's own namespace.
                          properties:
                            matchExpressions:
                              description: >-
                                matchExpressions is a list of label selector requirements. The requirements are
                                ANDed.
                              items:
                                description: >-
                                  A label selector requirement is a selector that contains values, a key, and an
                                  operator that relates the key and values.
                                properties:
                                  key:
                                    description: key is the label key that the selector applies to.
                                    type: string
                                  operator:
                                    description: >-
                                      operator represents a key's relationship to a set of values. Valid operators
                                      are In, NotIn, Exists and DoesNotExist.
                                    type: string
                                  values:
                                    description: >-
                                      values is an array of string values. If the operator is In or NotIn, the values
                                      array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                      array must be empty. This array is replaced during a strategic merge patch.
                                    items:
                                      type: string
                                    type: array
                                required:
                                - key
                                - operator
                                type: object
                              type: array
                            matchLabels:
                              additionalProperties:
                                type: string
                              description: >-
                                matchLabels is a map of {key,value} pairs. A single {key,value} in the
                                matchLabels map is equivalent to an element of matchExpressions, whose key field is
                                "key", the operator is "In", and the values array contains only "value". The
                                requirements are ANDed.
                              type: object
                          type: object
                      type: object
                    type: array
                type: object
              nodes:
                default: 3
                description: |-
                  How many nodes the cluster has: at least `replicationFactor`, at most 99. Default 3. `kubectl scale`
                  sets it too. When you lower it, the highest ordinals are emptied one after another, and their
                  volumes are deleted once they have left the cluster.
                format: uint32
                maximum: 99.0
                minimum: 1.0
                type: integer
              podTemplate:
                description: |-
                  Merged into the pods' template: objects by field, lists of named items (containers, volumes,
                  environment) by name, mounts by path; everything else is replaced. You cannot change what the
                  operator relies on: the selector labels, and the name, ports, data mount and preset environment of
                  the container `lockstep`. Fields that pods do not have are refused.
                type: object
                x-kubernetes-preserve-unknown-fields: true
              priorityClassName:
                description: "The priority class of the pods. Default: the Kubernetes cluster's default."
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
              protocols:
                description: |-
                  Protocols of other systems that the nodes serve, with the same TLS, users and network policy as the client
                  port. A change restarts the nodes, one at a time. Default none.
                nullable: true
                properties:
                  redis:
                    default: false
                    description: Serves the cache to Redis clients on port 6379. Default `false`.
                    type: boolean
                  sqs:
                    default: false
                    description: Serves the queues to Amazon SQS clients on port 9324. Default `false`.
                    type: boolean
                type: object
              queue:
                default: {}
                description: Defaults and limits of queues. A change restarts the nodes, one at a time.
                properties:
                  maxDeliveries:
                    description: "How often a message is tried: 1 to 1,000, default 16."
                    format: uint32
                    maximum: 1000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  maxMessageSize:
                    description: "The largest message, such as `64Ki`: at most `1Mi`, which is the default. No queue may ask for more."
                    nullable: true
                    pattern: ^[0-9]+(\.[0-9]+)?(Ki|Mi|k|M)?$
                    type: string
                  partitions:
                    description: "Partitions of a new queue: 1 to 1,024, default 4. Existing queues keep theirs."
                    format: uint32
                    maximum: 1024.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  visibilityTimeout:
                    description: "How long a consumer may have a message before another one gets it: 1 second to 12 hours, default `30s`."
                    nullable: true
                    pattern: ^([0-9]{1,6}(s|m|h))+$
                    type: string
                type: object
              quotas:
                description: |-
                  Memory quotas of tenants: at most 1,024, each tenant once. Beyond its quota, a tenant's new messages and keys are
                  refused. A change restarts no node. Default none.
                items:
                  description: How much memory a tenant may take.
                  properties:
                    memory:
                      description: >-
                        Memory for one copy of its data, in all shards together, such as `256Mi`. At
                        least `1Mi`.
                      pattern: ^[0-9]+(\.[0-9]+)?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$
                      type: string
                    tenant:
                      description: >-
                        The tenant's namespace. It has all queues, caches and locks whose names begin
                        with this name and a dot.
                      maxLength: 63
                      minLength: 1
                      type: string
                  required:
                  - memory
                  - tenant
                  type: object
                maxItems: 1024
                type: array
              raft:
                default:
                  electionTimeoutMs: 1500
                  heartbeatMs: 250
                  snapshotEntries: 20000
                description: Timing and size of the Raft groups.
                properties:
                  electionTimeoutMs:
                    default: 1500
                    description: |-
                      A replica that hears nothing from its leader for 0.7 to 1 times this stands for election. In
                      milliseconds, 300 to 60,000, default 1,500.
                    format: uint32
                    maximum: 60000.0
                    minimum: 300.0
                    type: integer
                  heartbeatMs:
                    default: 250
                    description: |-
                      How often an idle leader sends a heartbeat. In milliseconds, 10 to a fifth of `electionTimeoutMs`,
                      default 250.
                    format: uint32
                    maximum: 12000.0
                    minimum: 10.0
                    type: integer
                  snapshotEntries:
                    default: 20000
                    description: "Log entries between two snapshots of a shard: 10 to 10,000,000, default 20,000."
                    format: uint32
                    maximum: 10000000.0
                    minimum: 10.0
                    type: integer
                type: object
              replaceLostNodesAfter:
                default: 5m
                description: |-
                  How long a machine may be away (its Node object gone, unreachable or not ready) before its node is
                  declared lost and rebuilt on an empty volume, such as `30s`, `5m` (default) or `1h30m`. `"0"`: never.
                  The time counts from when the running operator first noticed. A node is replaced only if every shard
                  keeps a majority without it.
                pattern: ^(0|([0-9]{1,6}(s|m|h))+)$
                type: string
              replicationFactor:
                default: 3
                description: |-
                  Replicas of each shard: 1, 3 (default) or 5. A shard survives as long as more than half of its
                  replicas do. Cannot be changed later.
                format: uint32
                maximum: 5.0
                minimum: 1.0
                type: integer
                x-kubernetes-validations:
                - message: replicationFactor is fixed when the cluster is created
                  rule: self == oldSelf
                - message: replicationFactor must be 1, 3 or 5
                  rule: self in [1, 3, 5]
              resources:
                default:
                  requests:
                    cpu: 250m
                    memory: 512Mi
                description: |-
                  Processor and memory of each node. Default: a request of 250m, and 1Gi as request and limit. A cluster that was
                  founded before 0.5.0 requests 512Mi, and has no limit.
                properties:
                  limits:
                    additionalProperties:
                      x-kubernetes-int-or-string: true
                    description: |-
                      Limits by resource. Default for `memory`: that of the namespace's LimitRanges, or else `1Gi` or a higher request;
                      none in a cluster that was founded before 0.5.0.
                    type: object
                  requests:
                    additionalProperties:
                      x-kubernetes-int-or-string: true
                    default:
                      cpu: 250m
                      memory: 512Mi
                    description: |-
                      Requested amounts by resource, such as `cpu: 250m` and `memory: 512Mi` (default). These two amounts are fitted to
                      the limits and to the namespace's LimitRanges. With the default memory limit, this default requests all of it.
                    type: object
                type: object
              rollout:
                description: The pace of a roll.
                nullable: true
                properties:
                  delay:
                    description: "How long a restarted pod must serve before the next one restarts, such as `2m`. Default: until it has caught up."
                    nullable: true
                    pattern: ^([0-9]{1,6}(s|m|h))+$
                    type: string
                  skipChecks:
                    default: false
                    description: |-
                      Do not wait for lagging replicas, for leaders to spread, or for all nodes to reach each other: for a roll that
                      cures just that. Every shard must still have a majority without the pod. Default `false`.
                    type: boolean
                type: object
              separation:
                default: Preferred
                description: |-
                  How strictly pods are kept apart. `Preferred` (default): they share a zone or a machine only if they have to.
                  `Machines`: a pod stays pending rather than share a machine. `Zones`: the same, and pods must also be spread evenly
                  over at least three zones. A change restarts the nodes.
                enum:
                - Preferred
                - Machines
                - Zones
                type: string
              service:
                default:
                  type: ClusterIP
                description: The service that clients connect to.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: >-
                      Annotations of the service, for example for a cloud's load balancer. Default
                      none.
                    type: object
                  externalTrafficPolicy:
                    description: "With `NodePort` or `LoadBalancer`: `Cluster` (default), or `Local`, which keeps the addresses of clients."
                    enum:
                    - Cluster
                    - Local
                    type: string
                  loadBalancerClass:
                    description: "With `LoadBalancer`: which implementation provides it. Default: the cloud's. It changes only with `type`."
                    nullable: true
                    type: string
                  loadBalancerSourceRanges:
                    description: "With `LoadBalancer`: the networks that may connect, such as `10.0.0.0/8`. Default: all."
                    items:
                      type: string
                    type: array
                  nodeDomain:
                    description: |-
                      Gives each node such a service of its own, named after its pod, and the address `POD.DOMAIN:7400`, so that
                      clients outside reach leaders directly. All clients must be able to resolve these names. Not with `NodePort`.
                      Default none.
                    maxLength: 190
                    minLength: 1
                    nullable: true
                    type: string
                  type:
                    default: ClusterIP
                    description: "`ClusterIP` (default), `NodePort` or `LoadBalancer`."
                    enum:
                    - ClusterIP
                    - NodePort
                    - LoadBalancer
                    type: string
                type: object
              serviceAccount:
                default: {}
                description: The pods' service account.
                properties:
                  annotations:
                    additionalProperties:
                      type: string
                    description: Its annotations, for example for a cloud's workload identity. Default none.
                    type: object
                type: object
              shards:
                default: 8
                description: "Data shards, each a Raft group: 1 to 1,024, default 8. Cannot be changed later."
                format: uint32
                maximum: 1024.0
                minimum: 1.0
                type: integer
                x-kubernetes-validations:
                - message: shards are fixed when the cluster is created
                  rule: self == oldSelf
              state:
                default: Running
                description: |-
                  `Running` (default); `Paused`: the operator only updates the status; `Stopped`: no pods, but all
                  volumes stay.
                enum:
                - Running
                - Paused
                - Stopped
                type: string
              storage:
                default:
                  reclaimPolicy: Retain
                  size: 10Gi
                description: Each node's volume.
                properties:
                  autogrow:
                    description: "Enlarges all volumes by half when one is over 80 % full; `size` is then only the least size. Default: off."
                    nullable: true
                    properties:
                      limit:
                        description: The largest size, such as `100Gi`.
                        pattern: ^[0-9]+(\.[0-9]+)?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$
                        type: string
                    required:
                    - limit
                    type: object
                  reclaimPolicy:
                    default: Retain
                    description: |-
                      What happens to the volumes and the CA when the `SyncCluster` is deleted: `Retain` (default) keeps them for a
                      new one of the same name; `Delete` deletes them. Volumes of nodes that left the cluster in order are
                      always deleted.
                    enum:
                    - Retain
                    - Delete
                    type: string
                  size:
                    default: 10Gi
                    description: >-
                      The size, such as `10Gi` (default). It can grow if the storage class allows it,
                      but never shrink.
                    pattern: ^[0-9]+(\.[0-9]+)?(Ki|Mi|Gi|Ti|Pi|k|M|G|T|P)?$
                    type: string
                  storageClassName:
                    description: |-
                      The storage class. Default: the Kubernetes cluster's default. Naming another one moves the data there,
                      node by node, with one extra pod.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                type: object
              tls:
                description: "Certificates for nodes and clients. Default: as the cluster was created; a new one has TLS."
                nullable: true
                properties:
                  caSecretName:
                    description: |-
                      The Secret with the authority that issues the certificates: `tls.crt` and `tls.key` (PKCS #8), as
                      cert-manager writes them for a `Certificate` with `isCA`. Default: the operator makes an authority.
                    maxLength: 253
                    minLength: 1
                    nullable: true
                    type: string
                  clientPorts:
                    description: Spares clients the cluster's CA on the gRPC, HTTP, SQS and Redis ports.
                    nullable: true
                    properties:
                      encryptedByMesh:
                        default: false
                        description: |-
                          Declares that a service mesh encrypts clients' traffic. These ports then also accept tokens in plain text, and
                          users' Secrets get URLs without TLS. A change restarts the nodes one at a time. Default `false`.
                        type: boolean
                      host:
                        description: |-
                          The DNS name in users' Secrets. That certificate must cover it, and it must lead to the client Service.
                          Default: `NAME.NAMESPACE.svc`.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      secretName:
                        description: |-
                          A Secret with your own certificate for these ports: `tls.crt`, `tls.key`, and `ca.crt` unless its CA is public.
                          It is read every minute, and a renewal restarts nothing.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                    type: object
                  hosts:
                    description: |-
                      More names and addresses at which clients reach the nodes, such as a load balancer's, without ports.
                      At most 32. The services' names within Kubernetes are always valid. Without authentication, also with the mode
                      `Disabled`, these are the nodes' `allowed_hosts`, and a change restarts them.
                    items:
                      type: string
                    maxItems: 32
                    type: array
                  issuerRef:
                    description: >-
                      An issuer of cert-manager, which is asked for an intermediate CA. Instead of
                      `caSecretName`.
                    nullable: true
                    properties:
                      group:
                        description: "Its API group. Default: `cert-manager.io`."
                        nullable: true
                        type: string
                      kind:
                        description: "`Issuer` (default), `ClusterIssuer`, or the kind of an external issuer."
                        nullable: true
                        type: string
                      name:
                        description: Its name.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                  mode:
                    default: Required
                    description: |-
                      `Required` (default): every port speaks only TLS. `Optional`: plain text too, and nobody is asked who they
                      are; for the time in which clients move. `Disabled`: plain text. A change restarts the nodes one at a time, up
                      to three times.
                    enum:
                    - Required
                    - Optional
                    - Disabled
                    type: string
                  secretPrefix:
                    description: |-
                      Take finished certificates from Secrets, and issue none. Their names are this prefix followed by each pod's
                      name, `operator`, `admin` and `client`. Instead of `caSecretName`.
                    maxLength: 200
                    minLength: 1
                    nullable: true
                    type: string
                type: object
              tolerations:
                description: Taints that the pods tolerate. Default none.
                items:
                  description: >-
                    The pod this Toleration is attached to tolerates any taint that matches the
                    triple <key,value,effect> using the matching operator <operator>.
                  properties:
                    effect:
                      description: >-
                        Effect indicates the taint effect to match. Empty means match all taint
                        effects. When specified, allowed values are NoSchedule, PreferNoSchedule and NoExecute.
                      type: string
                    key:
                      description: >-
                        Key is the taint key that the toleration applies to. Empty means match all
                        taint keys. If the key is empty, operator must be Exists; this combination means to
                        match all values and all keys.
                      type: string
                    operator:
                      description: >-
                        Operator represents a key's relationship to the value. Valid operators are
                        Exists and Equal. Defaults to Equal. Exists is equivalent to wildcard for value, so
                        that a pod can tolerate all taints of a particular category.
                      type: string
                    tolerationSeconds:
                      description: >-
                        TolerationSeconds represents the period of time the toleration (which must be
                        of effect NoExecute, otherwise this field is ignored) tolerates the taint. By
                        default, it is not set, which means tolerate the taint forever (do not evict). Zero
                        and negative values will be treated as 0 (evict immediately) by the system.
                      format: int64
                      type: integer
                    value:
                      description: >-
                        Value is the taint value the toleration matches to. If the operator is Exists,
                        the value should be empty, otherwise just a regular string.
                      type: string
                  type: object
                type: array
              topologySpreadConstraints:
                description: "How pods are spread, in addition to what `separation` asks for. Default: over zones as evenly as possible, but never at the cost of a start."
                items:
                  description: >-
                    TopologySpreadConstraint specifies how to spread matching pods among the given
                    topology.
                  properties:
                    labelSelector:
                      description: >-
                        LabelSelector is used to find matching pods. Pods that match this label
                        selector are counted to determine the number of pods in their corresponding topology
                        domain.
                      properties:
                        matchExpressions:
                          description: >-
                            matchExpressions is a list of label selector requirements. The requirements are
                            ANDed.
                          items:
                            description: >-
                              A label selector requirement is a selector that contains values, a key, and an
                              operator that relates the key and values.
                            properties:
                              key:
                                description: key is the label key that the selector applies to.
                                type: string
                              operator:
                                description: >-
                                  operator represents a key's relationship to a set of values. Valid operators
                                  are In, NotIn, Exists and DoesNotExist.
                                type: string
                              values:
                                description: >-
                                  values is an array of string values. If the operator is In or NotIn, the values
                                  array must be non-empty. If the operator is Exists or DoesNotExist, the values
                                  array must be empty. This array is replaced during a strategic merge patch.
                                items:
                                  type: string
                                type: array
                            required:
                            - key
                            - operator
                            type: object
                          type: array
                        matchLabels:
                          additionalProperties:
                            type: string
                          description: >-
                            matchLabels is a map of {key,value} pairs. A single {key,value} in the
                            matchLabels map is equivalent to an element of matchExpressions, whose key field is
                            "key", the operator is "In", and the values array contains only "value". The
                            requirements are ANDed.
                          type: object
                      type: object
                    matchLabelKeys:
                      description: |-
                        MatchLabelKeys is a set of pod label keys to select the pods over which spreading will be calculated. The keys are used to lookup values from the incoming pod labels, those key-value labels are ANDed with labelSelector to select the group of existing pods over which spreading will be calculated for the incoming pod. The same key is forbidden to exist in both MatchLabelKeys and LabelSelector. MatchLabelKeys cannot be set when LabelSelector isn't set. Keys that don't exist in the incoming pod labels will be ignored. A null or empty list means only match against labelSelector.

                        This is a beta field and requires the MatchLabelKeysInPodTopologySpread feature gate to be enabled (enabled by default).
                      items:
                        type: string
                      type: array
                    maxSkew:
                      description: "MaxSkew describes the degree to which pods may be unevenly distributed. When `whenUnsatisfiable=DoNotSchedule`, it is the maximum permitted difference between the number of matching pods in the target topology and the global minimum. The global minimum is the minimum number of matching pods in an eligible domain or zero if the number of eligible domains is less than MinDomains. For example, in a 3-zone cluster, MaxSkew is set to 1, and pods with the same labelSelector spread as 2/2/1: In this case, the global minimum is 1. | zone1 | zone2 | zone3 | |  P P  |  P P  |   P   | - if MaxSkew is 1, incoming pod can only be scheduled to zone3 to become 2/2/2; scheduling it onto zone1(zone2) would make the ActualSkew(3-1) on zone1(zone2) violate MaxSkew(1). - if MaxSkew is 2, incoming pod can be scheduled onto any zone. When `whenUnsatisfiable=ScheduleAnyway`, it is used to give higher precedence to topologies that satisfy it. It's a required field. Default value is 1 and 0 is not allowed."
                      format: int32
                      type: integer
                    minDomains:
                      description: |-
                        MinDomains indicates a minimum number of eligible domains. When the number of eligible domains with matching topology keys is less than minDomains, Pod Topology Spread treats "global minimum" as 0, and then the calculation of Skew is performed. And when the number of eligible domains with matching topology keys equals or greater than minDomains, this value has no effect on scheduling. As a result, when the number of eligible domains is less than minDomains, scheduler won't schedule more than maxSkew Pods to those domains. If value is nil, the constraint behaves as if MinDomains is equal to 1. Valid values are integers greater than 0. When value is not nil, WhenUnsatisfiable must be DoNotSchedule.

                        For example, in a 3-zone cluster, MaxSkew is set to 2, MinDomains is set to 5 and pods with the same labelSelector spread as 2/2/2: | zone1 | zone2 | zone3 | |  P P  |  P P  |  P P  | The number of domains is less than 5(MinDomains), so "global minimum" is treated as 0. In this situation, new pod with the same labelSelector cannot be scheduled, because computed skew will be 3(3 - 0) if new Pod is scheduled to any of the three zones, it will violate MaxSkew.
                      format: int32
                      type: integer
                    nodeAffinityPolicy:
                      description: |-
                        NodeAffinityPolicy indicates how we will treat Pod's nodeAffinity/nodeSelector when calculating pod topology spread skew. Options are: - Honor: only nodes matching nodeAffinity/nodeSelector are included in the calculations. - Ignore: nodeAffinity/nodeSelector are ignored. All nodes are included in the calculations.

                        If this value is nil, the behavior is equivalent to the Honor policy.
                      type: string
                    nodeTaintsPolicy:
                      description: |-
                        NodeTaintsPolicy indicates how we will treat node taints when calculating pod topology spread skew. Options are: - Honor: nodes without taints, along with tainted nodes for which the incoming pod has a toleration, are included. - Ignore: node taints are ignored. All nodes are included.

                        If this value is nil, the behavior is equivalent to the Ignore policy.
                      type: string
                    topologyKey:
                      description: >-
                        TopologyKey is the key of node labels. Nodes that have a label with this key
                        and identical values are considered to be in the same topology. We consider each
                        <key, value> as a "bucket", and try to put balanced number of pods into each
                        bucket. We define a domain as a particular instance of a topology. Also, we define an
                        eligible domain as a domain whose nodes meet the requirements of
                        nodeAffinityPolicy and nodeTaintsPolicy. e.g. If TopologyKey is "kubernetes.io/hostname", each
                        Node is a domain of that topology. And, if TopologyKey is
                        "topology.kubernetes.io/zone", each zone is a domain of that topology. It's a required field.
                      type: string
                    whenUnsatisfiable:
                      description: |-
                        WhenUnsatisfiable indicates how to deal with a pod if it doesn't satisfy the spread constraint. - DoNotSchedule (default) tells the scheduler not to schedule it. - ScheduleAnyway tells the scheduler to schedule the pod in any location,
                          but giving higher precedence to topologies that would help reduce the
                          skew.
                        A constraint is considered "Unsatisfiable" for an incoming pod if and only if every possible node assignment for that pod would violate "MaxSkew" on some topology. For example, in a 3-zone cluster, MaxSkew is set to 1, and pods with the same labelSelector spread as 3/1/1: | zone1 | zone2 | zone3 | | P P P |   P   |   P   | If WhenUnsatisfiable is set to DoNotSchedule, incoming pod can only be scheduled to zone2(zone3) to become 3/2/1(3/1/2) as ActualSkew(2-1) on zone2(zone3) satisfies MaxSkew(1). In other words, the cluster can still be imbalanced, but scheduler won't make it *more* imbalanced. It's a required field.
                      type: string
                  required:
                  - maxSkew
                  - topologyKey
                  - whenUnsatisfiable
                  type: object
                nullable: true
                type: array
              upgrade:
                description: "How the cluster moves to another release. Default: a roll, after which the cluster version is raised."
                nullable: true
                properties:
                  allowFullStop:
                    default: false
                    description: |-
                      Lets the operator stop all pods at once if the new image cannot serve together with the old one. The cluster is
                      down until they have restarted, and cannot be rolled back afterwards. Default `false`.
                    type: boolean
                  holdClusterVersion:
                    default: false
                    description: |-
                      While `true`, the operator does not raise the cluster version after a roll: the previous image can come back, and
                      features that need the new version stay off. Default `false`.
                    type: boolean
                type: object
            type: object
            x-kubernetes-validations:
            - message: "nodes must be at least replicationFactor; a cluster of one node needs replicationFactor: 1"
              rule: self.nodes >= self.replicationFactor
          status:
            default:
              observedGeneration: 0
            description: What the operator observes and does.
            nullable: true
            properties:
              availableClusterVersion:
                description: >-
                  What the cluster version could be raised to now; absent if there is nothing to
                  raise.
                format: uint32
                minimum: 0.0
                nullable: true
                type: integer
              clusterVersion:
                description: Which formats the nodes write. Only an image that supports this version is used.
                format: uint32
                minimum: 0.0
                nullable: true
                type: integer
              conditions:
                default: []
                description: "`Ready`, `Available`, `Progressing`, `Degraded`, `QuorumHealthy`, `DataBalanced`, `StorageReady` and `FaultTolerant`."
                items:
                  description: One of the conditions of a cluster.
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      description: An explanation for people, with what to do about it.
                      type: string
                    observedGeneration:
                      description: The generation of the spec that it describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: The reason, as one word that stays the same in later versions.
                      type: string
                    status:
                      description: "`True`, `False` or `Unknown`."
                      type: string
                    type:
                      description: The kind of condition.
                      enum:
                      - Available
                      - Progressing
                      - Degraded
                      - QuorumHealthy
                      - DataBalanced
                      - StorageReady
                      - Ready
                      - FaultTolerant
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              currentImage:
                description: The image that most nodes run.
                type: string
              currentNodes:
                default: 0
                description: |-
                  The number of pods that should exist right now; while the cluster is being scaled it lies between
                  the old and the new number of nodes.
                format: uint32
                minimum: 0.0
                type: integer
              endpoint:
                description: "Where clients connect: `host:port`."
                type: string
              nodes:
                default: []
                description: The nodes, by their own report, in the order of their names.
                items:
                  description: A node of the cluster.
                  properties:
                    id:
                      description: Its id in the cluster; it gets another one if its volume is lost.
                      format: uint64
                      minimum: 0.0
                      type: integer
                    lag:
                      description: "By how many log entries its slowest replica lags behind the leader, in steps: 0, 10, 100, ..."
                      format: uint64
                      minimum: 0.0
                      type: integer
                    lifecycle:
                      description: "`Active`, `Draining` or `Lost`."
                      type: string
                    name:
                      description: The name of its pod.
                      type: string
                    problems:
                      description: What it reports to be wrong with it; absent if it is healthy.
                      items:
                        description: Something that is wrong with a node.
                        properties:
                          message:
                            description: The cause and the remedy. Its numbers are from when the problem began.
                            type: string
                          reason:
                            description: "`DiskSlow`, `DiskStalled`, `DiskLow`, `MemoryLow`, `Damage`, `PeerUnreachable` or `Unknown`."
                            type: string
                        required:
                        - message
                        - reason
                        type: object
                      type: array
                    ready:
                      description: Whether it answers and serves.
                      type: boolean
                    shardsHeld:
                      description: Replicas that it holds.
                      format: uint32
                      minimum: 0.0
                      type: integer
                    shardsLed:
                      description: Shards that it leads.
                      format: uint32
                      minimum: 0.0
                      type: integer
                    version:
                      description: The version of its program.
                      type: string
                    zone:
                      description: Its failure domain.
                      type: string
                  required:
                  - id
                  - lag
                  - lifecycle
                  - name
                  - ready
                  - shardsHeld
                  - shardsLed
                  type: object
                type: array
              observedGeneration:
                description: The generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              phase:
                description: "What the operator is doing, in one word: the reason of the condition `Progressing`, or `Running`."
                type: string
              readyNodes:
                default: 0
                description: Nodes that serve.
                format: uint32
                minimum: 0.0
                type: integer
              selector:
                description: The label selector of the pods.
                type: string
              shards:
                default:
                  leaderless: 0
                  total: 0
                  underReplicated: 0
                description: Numbers of shards.
                properties:
                  leaderless:
                    description: Shards without a leader, which cannot serve.
                    format: uint32
                    minimum: 0.0
                    type: integer
                  total:
                    description: All shards, including the one for the cluster's own tables.
                    format: uint32
                    minimum: 0.0
                    type: integer
                  underReplicated:
                    description: Shards with fewer healthy replicas than they should have.
                    format: uint32
                    minimum: 0.0
                    type: integer
                required:
                - leaderless
                - total
                - underReplicated
                type: object
              trustRevision:
                description: >-
                  Changes with each step of a new certificate authority, so that the Secrets of
                  users follow.
                type: string
            type: object
        required:
        - spec
        title: SyncCluster
        type: object
    served: true
    storage: true
    subresources:
      scale:
        labelSelectorPath: .status.selector
        specReplicasPath: .spec.nodes
        statusReplicasPath: .status.currentNodes
      status: {}

---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: syncqueues.lockstep.dev
spec:
  group: lockstep.dev
  names:
    kind: SyncQueue
    plural: syncqueues
    shortNames:
    - syncq
    singular: syncqueue
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: The cluster that has it
      jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - description: Its name in the cluster
      jsonPath: .status.name
      name: Queue
      type: string
    - description: Its partitions, unless left to the cluster
      jsonPath: .spec.partitions
      name: Partitions
      type: integer
    - description: Whether it is as its spec says
      jsonPath: .status.conditions[?(@.type=="Available")].status
      name: Available
      type: string
    - description: Why, or why not
      jsonPath: .status.conditions[?(@.type=="Available")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A message queue of a cluster of Lockstep, kept by the operator as `spec` says.
        properties:
          spec:
            description: A message queue of a cluster of Lockstep.
            properties:
              clusterRef:
                description: The cluster that has the queue. Fixed for ever.
                properties:
                  name:
                    description: Its name.
                    maxLength: 253
                    minLength: 1
                    type: string
                  namespace:
                    description: |-
                      Its namespace. Default: this object's. Another one works only if the cluster's `allowedNamespaces` selects this
                      object's.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
                x-kubernetes-validations:
                - message: clusterRef is fixed when the queue is created
                  rule: self == oldSelf
              deadLetter:
                default: {}
                description: What becomes of messages that nobody can handle.
                properties:
                  blockKey:
                    description: |-
                      A dead letter holds back the other messages of its key, until it is redriven or deleted. Not with `queueName`.
                      `false` in a new queue. Without this field, the queue keeps what it has.
                    nullable: true
                    type: boolean
                  countTimeouts:
                    description: |-
                      Every visibility timeout counts as a try, and its message is not delivered alone afterwards, as in SQS. `false`
                      in a new queue. Without this field, the queue keeps what it has.
                    nullable: true
                    type: boolean
                  maxDeliveries:
                    description: "How often a message is tried: 1 to 1,000. Default: the cluster's `spec.queue.maxDeliveries`, or 16."
                    format: uint32
                    maximum: 1000.0
                    minimum: 1.0
                    nullable: true
                    type: integer
                  queueName:
                    description: |-
                      The queue of the same cluster that it then goes to. Default: it stays, as a dead one, until it is purged or
                      tried anew.
                    maxLength: 255
                    minLength: 1
                    nullable: true
                    type: string
                  unlimitedDeliveries:
                    description: |-
                      A message is tried without limit, as in an SQS queue without a redrive policy. Instead of `maxDeliveries`.
                      Default `false`.
                    nullable: true
                    type: boolean
                type: object
              deletionPolicy:
                default: Retain
                description: |-
                  What becomes of the queue when this object is deleted: `Retain` (default) keeps it and its messages, for a new
                  object of the same name; `Delete` deletes both; `DeleteIfEmpty` waits until it holds no message. Where the
                  cluster or its namespace goes, nothing is waited for.
                enum:
                - Retain
                - Delete
                - DeleteIfEmpty
                type: string
              deletionProtection:
                description: |-
                  While `true`, the cluster refuses to delete the queue, whatever `deletionPolicy` says. `false` in a new queue.
                  Without this field, the queue keeps what it has.
                nullable: true
                type: boolean
              labels:
                additionalProperties:
                  type: string
                description: "The queue's labels, which SQS calls tags: at most 80 and 10 KiB. Without this field, the queue keeps what it has."
                nullable: true
                type: object
              limits:
                default:
                  overflow: Reject
                description: How much the queue may hold. Its partitions share this equally.
                properties:
                  bytes:
                    description: "Most bytes of messages, such as `10Gi`. Default: as many as there is room for."
                    nullable: true
                    pattern: ^[0-9]+(\.[0-9]+)?(Ki|Mi|Gi|Ti|k|M|G|T)?$
                    type: string
                  messages:
                    description: "Most messages. Default: as many as there is room for."
                    format: uint64
                    minimum: 1.0
                    nullable: true
                    type: integer
                  overflow:
                    default: Reject
                    description: |-
                      What happens when it is full: `Reject` (default) refuses what is published; `DropOldest` drops the oldest
                      message that no consumer has.
                    enum:
                    - Reject
                    - DropOldest
                    type: string
                type: object
              maxInFlight:
                default: 4096
                description: "Most deliveries that a consumer may have of a partition at a time: 1 to 4,096, which is the default."
                format: uint32
                maximum: 4096.0
                minimum: 1.0
                type: integer
              maxMessageSize:
                description: "The largest message, such as `64Ki`. Default and limit: the cluster's `spec.queue.maxMessageSize`, or `1Mi`."
                nullable: true
                pattern: ^[0-9]+(\.[0-9]+)?(Ki|Mi|k|M)?$
                type: string
              messageIdWindow:
                default: 5m
                description: |-
                  For how long the ids of messages are remembered, so that one of the same id is stored once, such as `5m`
                  (default): up to 24 hours.
                pattern: ^([0-9]{1,6}(s|m|h))+$
                type: string
              ordering:
                default: Keyed
                description: |-
                  `Keyed` (default): messages with the same ordering key come one after another, and any number of consumers
                  share the rest. `SingleConsumer`: each partition has one consumer at a time, and keeps its order.
                enum:
                - Keyed
                - SingleConsumer
                type: string
              partitions:
                description: |-
                  Partitions: each is in a shard of its own, as long as there are enough. 1 to 1,024. Default: the cluster's
                  `spec.queue.partitions`, or 4; but 1 if the name ends in `.fifo`, unless `sqs.deduplicationScope` is
                  `messageGroup`. An existing queue keeps its own. Fixed for ever.
                format: uint32
                maximum: 1024.0
                minimum: 1.0
                nullable: true
                type: integer
                x-kubernetes-validations:
                - message: partitions are fixed when the queue is created
                  rule: self == oldSelf
              paused:
                default: false
                description: Messages are taken, and none is delivered. Default `false`.
                type: boolean
              queueName:
                description: "The queue's name in the cluster, 1 to 255 bytes. Default: the name of this object. Fixed for ever."
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
              requireEncryption:
                description: Refused unless the cluster has `spec.encryption`. Default `false`.
                nullable: true
                type: boolean
              retention:
                description: |-
                  A message is dropped this long after it came, such as `96h`: up to `8760h`. `0s`: never, as in a new queue.
                  Without this field, the queue keeps what it has.
                nullable: true
                pattern: ^([0-9]{1,6}(s|m|h))+$
                type: string
              retry:
                description: |-
                  When a failed message comes again, and how long an attempt may take. Without this field, the queue keeps what it
                  has; `{}` resets it.
                nullable: true
                properties:
                  attemptTimeout:
                    description: |-
                      An attempt fails after this long, however often its consumer extends the lease, such as `5m`: `1s` to `8760h`.
                      Default: no limit.
                    nullable: true
                    pattern: ^([0-9]{1,6}(s|m|h))+$
                    type: string
                  maxBackoff:
                    description: "The longest such delay, such as `1h`: `minBackoff` to `8760h`. Default: `1m`, or `minBackoff` if that is longer."
                    nullable: true
                    pattern: ^([0-9]{1,6}(s|m|h))+$
                    type: string
                  minBackoff:
                    description: |-
                      The delay after the first failed attempt, such as `5s`: up to `8760h`. It doubles with each attempt. Default: none,
                      and workers begin with `1s`.
                    nullable: true
                    pattern: ^([0-9]{1,6}(s|m|h))+$
                    type: string
                type: object
              sqs:
                description: >-
                  The attributes that only SQS clients obey. Without this field, the queue keeps
                  what it has; `{}` resets them.
                nullable: true
                properties:
                  allowedSourceQueues:
                    description: |-
                      The `RedriveAllowPolicy`: names of up to 10 queues that may make this one their dead-letter queue. An empty list
                      allows none. Default: all may.
                    items:
                      type: string
                    maxItems: 10
                    nullable: true
                    type: array
                  contentBasedDeduplication:
                    description: "For `.fifo` queues: a message without a deduplication id gets the hash of its body. Default `false`."
                    nullable: true
                    type: boolean
                  deduplicationScope:
                    description: "For `.fifo` queues: where a deduplication id counts. `queue` needs one partition, and is the default there."
                    enum:
                    - queue
                    - messageGroup
                    type: string
                  delaySeconds:
                    description: "For how long a new message is hidden: 0 (default) to 900."
                    format: uint32
                    maximum: 900.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  fifoThroughputLimit:
                    description: |-
                      For `.fifo` queues: only reported, because Lockstep has no such limit. Default `perQueue`; `perMessageGroupId`
                      needs the scope `messageGroup`.
                    enum:
                    - perQueue
                    - perMessageGroupId
                    type: string
                  receiveMessageWaitTimeSeconds:
                    description: "How long a receive waits for a message, unless it says so itself: 0 (default) to 20."
                    format: uint32
                    maximum: 20.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                type: object
              visibilityTimeout:
                description: |-
                  How long a consumer may have a message before another one gets it, such as `30s`: 1 second to 12 hours.
                  Consumers may extend it. Default: the cluster's `spec.queue.visibilityTimeout`, or `30s`. With `sqs` it may be `0s`,
                  which is 1 second for native consumers.
                nullable: true
                pattern: ^([0-9]{1,6}(s|m|h))+$
                type: string
            required:
            - clusterRef
            type: object
          status:
            default:
              observedGeneration: 0
            description: What the operator says about a resource.
            nullable: true
            properties:
              binding:
                description: "Of a user: its Secret, as Service Binding looks for it."
                nullable: true
                properties:
                  name:
                    description: Its name.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9][-.a-z0-9]*$
                    type: string
                required:
                - name
                type: object
              conditions:
                default: []
                description: "`Available` and `Ready`: it is as `spec` says."
                items:
                  description: One of the conditions of a cluster.
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      description: An explanation for people, with what to do about it.
                      type: string
                    observedGeneration:
                      description: The generation of the spec that it describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: The reason, as one word that stays the same in later versions.
                      type: string
                    status:
                      description: "`True`, `False` or `Unknown`."
                      type: string
                    type:
                      description: The kind of condition.
                      enum:
                      - Available
                      - Progressing
                      - Degraded
                      - QuorumHealthy
                      - DataBalanced
                      - StorageReady
                      - Ready
                      - FaultTolerant
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              name:
                description: Its name in the cluster.
                type: string
              observedGeneration:
                description: The generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              secretVersion:
                description: "Of a cache with a Redis: the version of the Secret that the cluster was last given."
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: SyncQueue
        type: object
    served: true
    storage: true
    subresources:
      status: {}

---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: syncrestores.lockstep.dev
spec:
  group: lockstep.dev
  names:
    kind: SyncRestore
    plural: syncrestores
    shortNames:
    - syncr
    singular: syncrestore
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - jsonPath: .status.phase
      name: Phase
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          Restores chosen queues and namespaces from a backup into a running Lockstep
          cluster, once.
        properties:
          spec:
            description: >-
              Restores chosen queues and namespaces from a backup into a running Lockstep
              cluster, once.
            properties:
              backupRef:
                description: A `SyncBackup` in this namespace. Set either this or `source`.
                nullable: true
                properties:
                  name:
                    description: Its name.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9][-.a-z0-9]*$
                    type: string
                required:
                - name
                type: object
              clusterRef:
                description: The cluster, in this namespace.
                properties:
                  name:
                    description: Its name.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9][-.a-z0-9]*$
                    type: string
                required:
                - name
                type: object
              namespaces:
                description: The namespaces of the cache to restore, likewise.
                items:
                  description: A queue or a namespace of a backup.
                  properties:
                    name:
                      description: Its name in the cluster that was backed up.
                      maxLength: 255
                      minLength: 1
                      type: string
                    newName:
                      description: "The name that it gets. Default: the same."
                      maxLength: 255
                      minLength: 1
                      nullable: true
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 100
                type: array
              queues:
                description: The queues to restore. Each must be missing in the cluster, or empty.
                items:
                  description: A queue or a namespace of a backup.
                  properties:
                    name:
                      description: Its name in the cluster that was backed up.
                      maxLength: 255
                      minLength: 1
                      type: string
                    newName:
                      description: "The name that it gets. Default: the same."
                      maxLength: 255
                      minLength: 1
                      nullable: true
                      type: string
                  required:
                  - name
                  type: object
                maxItems: 100
                type: array
              source:
                description: >-
                  A file in a store, such as a backup from another namespace or another
                  Kubernetes.
                nullable: true
                properties:
                  file:
                    description: "The file in it: `status.file` of its `SyncBackup`."
                    maxLength: 1024
                    minLength: 1
                    type: string
                  sha256:
                    description: "Its checksum: `status.sha256` of its `SyncBackup`. Default: only the checksums inside the file are verified."
                    nullable: true
                    pattern: ^[0-9a-f]{64}$
                    type: string
                  store:
                    description: The store.
                    properties:
                      azure:
                        description: A container of Azure Blob Storage.
                        nullable: true
                        properties:
                          account:
                            description: The storage account.
                            maxLength: 24
                            pattern: ^[a-z0-9]{3,24}$
                            type: string
                          container:
                            description: The container's name. It must exist.
                            maxLength: 63
                            minLength: 1
                            type: string
                          endpoint:
                            description: The account's URL. Default `https://ACCOUNT.blob.core.windows.net`.
                            maxLength: 2048
                            nullable: true
                            pattern: ^https?://[^@]+$
                            type: string
                          prefix:
                            description: A folder in it. Default none.
                            maxLength: 512
                            minLength: 1
                            nullable: true
                            type: string
                          secretName:
                            description: |-
                              A Secret with `AZURE_STORAGE_ACCOUNT_KEY`, and with `ca.crt` if the endpoint has a private CA. Default: Microsoft
                              Entra Workload ID, as `serviceAccountName`.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                        required:
                        - account
                        - container
                        type: object
                      encryption:
                        description: "Encrypts backups before they leave their pod. Default: not encrypted."
                        nullable: true
                        properties:
                          secretName:
                            description: |-
                              A Secret whose entry `keys` has one key a line, each 64 hexadecimal digits. The first key encrypts. Keep a copy
                              elsewhere: without it the data is lost.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - secretName
                        type: object
                      gcs:
                        description: A bucket of Google Cloud Storage.
                        nullable: true
                        properties:
                          bucket:
                            description: Its name. It must exist.
                            maxLength: 253
                            minLength: 1
                            type: string
                          endpoint:
                            description: The service's XML API. Default `https://storage.googleapis.com`.
                            maxLength: 2048
                            nullable: true
                            pattern: ^https?://[^@]+$
                            type: string
                          prefix:
                            description: A folder in it. Default none.
                            maxLength: 512
                            minLength: 1
                            nullable: true
                            type: string
                          secretName:
                            description: |-
                              A Secret with a service account's key in `key.json`, and with `ca.crt` if the endpoint has a private CA. Default:
                              GKE's workload identity, as `serviceAccountName`.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                        required:
                        - bucket
                        type: object
                      podAnnotations:
                        additionalProperties:
                          type: string
                        description: >-
                          Annotations of the pods that use the store. Keep a service mesh's sidecar out
                          with them, or their Jobs never end.
                        type: object
                      podLabels:
                        additionalProperties:
                          type: string
                        description: More labels of these pods.
                        type: object
                      proxy:
                        description: The HTTP proxy through which a bucket or container is reached. Default none.
                        nullable: true
                        properties:
                          secretName:
                            description: |-
                              A Secret with the proxy's `url`, such as `http://USER:PASSWORD@proxy.example.com:3128`, and with `ca.crt` if the
                              proxy presents certificates of a private CA.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - secretName
                        type: object
                      s3:
                        description: A bucket of S3, or of a compatible service.
                        nullable: true
                        properties:
                          bucket:
                            description: Its name. It must exist.
                            maxLength: 253
                            minLength: 1
                            type: string
                          checksums:
                            description: "Send SHA-256 checksums, which a bucket with Object Lock requires. Default: only to Amazon's service."
                            nullable: true
                            type: boolean
                          endpoint:
                            description: "The service, such as `https://s3.example.com`. Default: Amazon's."
                            maxLength: 2048
                            nullable: true
                            pattern: ^https?://[^@]+$
                            type: string
                          prefix:
                            description: A folder in it. Default none.
                            maxLength: 512
                            minLength: 1
                            nullable: true
                            type: string
                          region:
                            description: Its region. Default `us-east-1`.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          secretName:
                            description: |-
                              A Secret with `AWS_ACCESS_KEY_ID` and `AWS_SECRET_ACCESS_KEY`; with `AWS_SESSION_TOKEN` if they are temporary, and
                              `ca.crt` if the endpoint has a private CA. Default: the pod's workload identity.
                            maxLength: 253
                            minLength: 1
                            nullable: true
                            type: string
                          virtualHosted:
                            description: Address the bucket as `BUCKET.HOST` instead of `HOST/BUCKET`. Default `false`.
                            nullable: true
                            type: boolean
                        required:
                        - bucket
                        type: object
                      serviceAccountName:
                        description: >-
                          The ServiceAccount of the pods that use the store, for a cloud's workload
                          identity. Default `default`.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      volume:
                        description: A volume.
                        nullable: true
                        properties:
                          claimName:
                            description: Its PersistentVolumeClaim. It must exist.
                            maxLength: 253
                            minLength: 1
                            type: string
                        required:
                        - claimName
                        type: object
                    type: object
                    x-kubernetes-validations:
                    - message: set either s3, azure, gcs or volume
                      rule: "[has(self.s3), has(self.azure), has(self.gcs), has(self.volume)].exists_one(it, it)"
                required:
                - file
                - store
                type: object
              timeoutSeconds:
                description: How long the restore may take, in seconds. Default 3,600.
                format: uint32
                maximum: 604800.0
                minimum: 1.0
                nullable: true
                type: integer
            required:
            - clusterRef
            type: object
            x-kubernetes-validations:
            - message: "a restore cannot be changed: create another"
              rule: self == oldSelf
          status:
            default:
              observedGeneration: 0
            description: What came of a restore.
            nullable: true
            properties:
              conditions:
                default: []
                description: "`Ready`: the queues and namespaces were restored."
                items:
                  description: One of the conditions of a cluster.
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      description: An explanation for people, with what to do about it.
                      type: string
                    observedGeneration:
                      description: The generation of the spec that it describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: The reason, as one word that stays the same in later versions.
                      type: string
                    status:
                      description: "`True`, `False` or `Unknown`."
                      type: string
                    type:
                      description: The kind of condition.
                      enum:
                      - Available
                      - Progressing
                      - Degraded
                      - QuorumHealthy
                      - DataBalanced
                      - StorageReady
                      - Ready
                      - FaultTolerant
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              observedGeneration:
                description: The generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              phase:
                default: Pending
                description: "`Pending`, `Running`, `Completed` or `Failed`. The last two are final."
                enum:
                - Pending
                - Running
                - Completed
                - Failed
                type: string
            type: object
        required:
        - spec
        title: SyncRestore
        type: object
    served: true
    storage: true
    subresources:
      status: {}

---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: syncschedules.lockstep.dev
spec:
  group: lockstep.dev
  names:
    kind: SyncSchedule
    plural: syncschedules
    singular: syncschedule
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: The cluster that has it
      jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - description: When it publishes
      jsonPath: .spec.schedule
      name: Schedule
      type: string
    - description: Whether it is as its spec says
      jsonPath: .status.conditions[?(@.type=="Available")].status
      name: Available
      type: string
    - description: Why, or why not
      jsonPath: .status.conditions[?(@.type=="Available")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          A message that a cluster of Lockstep publishes at the times of a cron
          expression, until this object is deleted.
        properties:
          spec:
            description: >-
              A message that a cluster of Lockstep publishes at the times of a cron
              expression.
            properties:
              catchUp:
                description: "How many missed times before the latest are still published, 0 to 1,000. Default: 100."
                format: uint32
                maximum: 1000.0
                minimum: 0.0
                nullable: true
                type: integer
              clusterRef:
                description: The cluster that has the schedule. Fixed for ever.
                properties:
                  name:
                    description: Its name.
                    maxLength: 253
                    minLength: 1
                    type: string
                  namespace:
                    description: |-
                      Its namespace. Default: this object's. Another one works only if the cluster's `allowedNamespaces` selects this
                      object's.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
                x-kubernetes-validations:
                - message: clusterRef is fixed when the schedule is created
                  rule: self == oldSelf
              message:
                default: {}
                description: "What is published, at most 16 KiB in all. Default: an empty message."
                properties:
                  contentType:
                    description: "The media type of the data. Default: none."
                    type: string
                  data:
                    description: "Its text. Default: empty."
                    type: string
                  headers:
                    additionalProperties:
                      type: string
                    description: "At most 32 headers. Default: none."
                    type: object
                  key:
                    description: "Its ordering key, at most 256 bytes. Default: none."
                    type: string
                  priority:
                    description: "0 to 9, the highest first. Default: 0."
                    format: uint32
                    maximum: 9.0
                    minimum: 0.0
                    nullable: true
                    type: integer
                  ttl:
                    description: "It is dropped unless it is delivered within this time, such as `1h`: up to a year. Default: never."
                    nullable: true
                    type: string
                type: object
              queueName:
                description: The name of the queue that gets the messages. Give this or `topicName`.
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
              schedule:
                description: "When: the five fields of cron, such as `0 2 * * MON-FRI`, or six with the seconds first."
                maxLength: 256
                minLength: 1
                type: string
              scheduleName:
                description: "The schedule's name in the cluster, 1 to 255 bytes. Default: the name of this object. Fixed for ever."
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
              suspend:
                default: false
                description: "Publishes nothing while it is true, and leaves those times out. Default: false."
                type: boolean
              timeZone:
                description: "The time zone of `schedule`, such as `Europe/Berlin`. Default: `UTC`."
                maxLength: 64
                minLength: 1
                nullable: true
                type: string
              topicName:
                description: The name of the topic that gets the messages. Give this or `queueName`.
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
            required:
            - clusterRef
            - schedule
            type: object
          status:
            default:
              observedGeneration: 0
            description: What the operator says about a resource.
            nullable: true
            properties:
              binding:
                description: "Of a user: its Secret, as Service Binding looks for it."
                nullable: true
                properties:
                  name:
                    description: Its name.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9][-.a-z0-9]*$
                    type: string
                required:
                - name
                type: object
              conditions:
                default: []
                description: "`Available` and `Ready`: it is as `spec` says."
                items:
                  description: One of the conditions of a cluster.
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      description: An explanation for people, with what to do about it.
                      type: string
                    observedGeneration:
                      description: The generation of the spec that it describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: The reason, as one word that stays the same in later versions.
                      type: string
                    status:
                      description: "`True`, `False` or `Unknown`."
                      type: string
                    type:
                      description: The kind of condition.
                      enum:
                      - Available
                      - Progressing
                      - Degraded
                      - QuorumHealthy
                      - DataBalanced
                      - StorageReady
                      - Ready
                      - FaultTolerant
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              name:
                description: Its name in the cluster.
                type: string
              observedGeneration:
                description: The generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              secretVersion:
                description: "Of a cache with a Redis: the version of the Secret that the cluster was last given."
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: SyncSchedule
        type: object
    served: true
    storage: true
    subresources:
      status: {}

---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: synctopics.lockstep.dev
spec:
  group: lockstep.dev
  names:
    kind: SyncTopic
    plural: synctopics
    singular: synctopic
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - description: The cluster that has it
      jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - description: Its name in the cluster
      jsonPath: .status.name
      name: Topic
      type: string
    - description: Whether it is as its spec says
      jsonPath: .status.conditions[?(@.type=="Available")].status
      name: Available
      type: string
    - description: Why, or why not
      jsonPath: .status.conditions[?(@.type=="Available")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: >-
          A topic of a cluster of Lockstep and its subscriptions, kept by the operator as
          `spec` says.
        properties:
          spec:
            description: A topic of a cluster of Lockstep.
            properties:
              clusterRef:
                description: The cluster that has the topic. Fixed for ever.
                properties:
                  name:
                    description: Its name.
                    maxLength: 253
                    minLength: 1
                    type: string
                  namespace:
                    description: |-
                      Its namespace. Default: this object's. Another one works only if the cluster's `allowedNamespaces` selects this
                      object's.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
                x-kubernetes-validations:
                - message: clusterRef is fixed when the topic is created
                  rule: self == oldSelf
              deletionPolicy:
                default: Retain
                description: |-
                  What becomes of the topic when this object is deleted: `Retain` (default) keeps it and its subscriptions, for a
                  new object of the same name; `Delete` deletes both. The queues stay either way.
                enum:
                - Retain
                - Delete
                type: string
              subscriptions:
                default: []
                description: |-
                  The queues that get its messages: at most 100, each once. Default: none. While one of them does not exist, the
                  topic stays as it was.
                items:
                  description: A queue that gets messages of a topic.
                  properties:
                    filter:
                      additionalProperties:
                        type: string
                      description: |-
                        It gets only the messages that have all these headers, with exactly these values: at most 8, of 1,024 bytes
                        together. Default: all messages.
                      type: object
                    queueName:
                      description: The queue's name in the cluster, 1 to 255 bytes.
                      maxLength: 255
                      minLength: 1
                      type: string
                  required:
                  - queueName
                  type: object
                maxItems: 100
                type: array
              topicName:
                description: "The topic's name in the cluster, 1 to 255 bytes. Default: the name of this object. Fixed for ever."
                maxLength: 255
                minLength: 1
                nullable: true
                type: string
            required:
            - clusterRef
            type: object
          status:
            default:
              observedGeneration: 0
            description: What the operator says about a resource.
            nullable: true
            properties:
              binding:
                description: "Of a user: its Secret, as Service Binding looks for it."
                nullable: true
                properties:
                  name:
                    description: Its name.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9][-.a-z0-9]*$
                    type: string
                required:
                - name
                type: object
              conditions:
                default: []
                description: "`Available` and `Ready`: it is as `spec` says."
                items:
                  description: One of the conditions of a cluster.
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      description: An explanation for people, with what to do about it.
                      type: string
                    observedGeneration:
                      description: The generation of the spec that it describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: The reason, as one word that stays the same in later versions.
                      type: string
                    status:
                      description: "`True`, `False` or `Unknown`."
                      type: string
                    type:
                      description: The kind of condition.
                      enum:
                      - Available
                      - Progressing
                      - Degraded
                      - QuorumHealthy
                      - DataBalanced
                      - StorageReady
                      - Ready
                      - FaultTolerant
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              name:
                description: Its name in the cluster.
                type: string
              observedGeneration:
                description: The generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              secretVersion:
                description: "Of a cache with a Redis: the version of the Secret that the cluster was last given."
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: SyncTopic
        type: object
    served: true
    storage: true
    subresources:
      status: {}

---
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata:
  annotations:
    helm.sh/resource-policy: keep
  name: syncusers.lockstep.dev
spec:
  group: lockstep.dev
  names:
    kind: SyncUser
    plural: syncusers
    shortNames:
    - syncu
    singular: syncuser
  scope: Namespaced
  versions:
  - additionalPrinterColumns:
    - jsonPath: .spec.clusterRef.name
      name: Cluster
      type: string
    - jsonPath: .status.name
      name: User
      type: string
    - jsonPath: .status.binding.name
      name: Secret
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].status
      name: Ready
      type: string
    - jsonPath: .status.conditions[?(@.type=="Ready")].reason
      name: Reason
      type: string
    - jsonPath: .metadata.creationTimestamp
      name: Age
      type: date
    name: v1alpha1
    schema:
      openAPIV3Schema:
        description: A user of a Lockstep cluster, with a Secret that has all it needs to connect.
        properties:
          spec:
            description: A user of a Lockstep cluster, with a Secret that has all it needs to connect.
            properties:
              authentication:
                default:
                  type: token
                description: How the user proves who it is. Cannot be changed later.
                properties:
                  serviceAccount:
                    description: "With `serviceAccount`: which one."
                    nullable: true
                    properties:
                      name:
                        description: Its name.
                        maxLength: 253
                        minLength: 1
                        type: string
                      namespace:
                        description: "Its namespace. Default: this object's. Only a user in the cluster's namespace may name another."
                        maxLength: 63
                        minLength: 1
                        nullable: true
                        type: string
                    required:
                    - name
                    type: object
                  type:
                    default: token
                    description: "`token` (default), `tls` for a client certificate, or `serviceAccount`."
                    enum:
                    - token
                    - tls
                    - serviceAccount
                    type: string
                type: object
                x-kubernetes-validations:
                - message: authentication is fixed when the user is created
                  rule: self == oldSelf
              clusterRef:
                description: The cluster that the user calls. Cannot be changed later.
                properties:
                  name:
                    description: Its name.
                    maxLength: 253
                    minLength: 1
                    type: string
                  namespace:
                    description: |-
                      Its namespace. Default: this object's. Another one works only if the cluster's `allowedNamespaces` selects this
                      object's.
                    maxLength: 63
                    minLength: 1
                    nullable: true
                    type: string
                required:
                - name
                type: object
                x-kubernetes-validations:
                - message: clusterRef is fixed when the user is created
                  rule: self == oldSelf
              deletionPolicy:
                default: Delete
                description: |-
                  What becomes of the user and its Secret when this object is deleted: `Delete` (default) deletes both; with
                  `Retain` both stay and keep working.
                enum:
                - Retain
                - Delete
                type: string
              permissions:
                description: "What the user may do: at most 256 entries. Default: nothing."
                items:
                  description: Allows some verbs on some names.
                  properties:
                    prefix:
                      description: "All names that begin so. Default: all names."
                      maxLength: 512
                      type: string
                    service:
                      description: "`lock`, `queue`, `cache` (by namespace of keys) or `cluster`."
                      enum:
                      - lock
                      - queue
                      - cache
                      - cluster
                      type: string
                    verbs:
                      description: >-
                        Any of `read`, `use` and `admin`. Each includes those before it. Queues also
                        have `publish`, `consume` and `redrive`.
                      items:
                        description: What a permission allows.
                        enum:
                        - read
                        - publish
                        - consume
                        - redrive
                        - use
                        - admin
                        type: string
                      maxItems: 6
                      minItems: 1
                      type: array
                  required:
                  - service
                  - verbs
                  type: object
                maxItems: 256
                type: array
              secretName:
                description: "The Secret that the operator writes, in this namespace. Default: the name of this object."
                maxLength: 253
                minLength: 1
                nullable: true
                type: string
              token:
                description: "With the type `token`: where the token comes from, and how it is replaced."
                nullable: true
                properties:
                  gracePeriod:
                    description: |-
                      How long a replaced token goes on working. It also applies to those that were replaced earlier, so `0s` revokes
                      them. Default `24h`.
                    nullable: true
                    pattern: ^([0-9]{1,6}(s|m|h))+$
                    type: string
                  rotation:
                    description: "Any number: each change has the operator generate a new token. Not with `secretKeyRef`. Default 0."
                    format: int64
                    nullable: true
                    type: integer
                  secretKeyRef:
                    description: |-
                      Your own token: 16 to 1,024 random ASCII characters without spaces. A new value replaces it within a minute.
                      Default: the operator generates one.
                    nullable: true
                    properties:
                      key:
                        description: The entry. Default `token`.
                        maxLength: 253
                        minLength: 1
                        nullable: true
                        type: string
                      name:
                        description: The Secret. The operator only reads it.
                        maxLength: 253
                        minLength: 1
                        type: string
                    required:
                    - name
                    type: object
                type: object
            required:
            - clusterRef
            type: object
          status:
            default:
              observedGeneration: 0
            description: What the operator says about a resource.
            nullable: true
            properties:
              binding:
                description: "Of a user: its Secret, as Service Binding looks for it."
                nullable: true
                properties:
                  name:
                    description: Its name.
                    maxLength: 253
                    minLength: 1
                    pattern: ^[a-z0-9][-.a-z0-9]*$
                    type: string
                required:
                - name
                type: object
              conditions:
                default: []
                description: "`Available` and `Ready`: it is as `spec` says."
                items:
                  description: One of the conditions of a cluster.
                  properties:
                    lastTransitionTime:
                      description: When the status last changed.
                      format: date-time
                      type: string
                    message:
                      description: An explanation for people, with what to do about it.
                      type: string
                    observedGeneration:
                      description: The generation of the spec that it describes.
                      format: int64
                      nullable: true
                      type: integer
                    reason:
                      description: The reason, as one word that stays the same in later versions.
                      type: string
                    status:
                      description: "`True`, `False` or `Unknown`."
                      type: string
                    type:
                      description: The kind of condition.
                      enum:
                      - Available
                      - Progressing
                      - Degraded
                      - QuorumHealthy
                      - DataBalanced
                      - StorageReady
                      - Ready
                      - FaultTolerant
                      type: string
                  required:
                  - lastTransitionTime
                  - message
                  - reason
                  - status
                  - type
                  type: object
                type: array
                x-kubernetes-list-map-keys:
                - type
                x-kubernetes-list-type: map
              name:
                description: Its name in the cluster.
                type: string
              observedGeneration:
                description: The generation of the spec that this status describes.
                format: int64
                nullable: true
                type: integer
              secretVersion:
                description: "Of a cache with a Redis: the version of the Secret that the cluster was last given."
                nullable: true
                type: string
            type: object
        required:
        - spec
        title: SyncUser
        type: object
    served: true
    storage: true
    subresources:
      status: {}

---
# Enforces spec.deletionProtection. A finalizer could only delay a deletion; this refuses it, also without the operator.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: deletion-protection.lockstep.dev
spec:
  matchConstraints:
    resourceRules:
      - apiGroups: [lockstep.dev]
        apiVersions: [v1alpha1]
        operations: [DELETE]
        resources: [syncclusters]
  validations:
    # A namespace that is deleted takes pods and volumes with it anyway.
    - expression: >-
        !has(oldObject.spec.deletionProtection) || !oldObject.spec.deletionProtection
        || namespaceObject.status.phase == 'Terminating'
      message: set spec.deletionProtection to false first
      reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: deletion-protection.lockstep.dev
spec:
  policyName: deletion-protection.lockstep.dev
  validationActions: [Deny]
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: lockstep
  namespace: lockstep
  labels:
    app.kubernetes.io/name: lockstep-operator
    app.kubernetes.io/instance: lockstep
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: lockstep
spec:
  podSelector:
    matchLabels:
      app.kubernetes.io/name: lockstep-operator
      app.kubernetes.io/instance: lockstep
  policyTypes: [Ingress]
  ingress:
    - ports:
        - port: 7403
          protocol: TCP

---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: lockstep
  namespace: lockstep
  labels:
    app.kubernetes.io/name: lockstep-operator
    app.kubernetes.io/instance: lockstep
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: lockstep

---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: lockstep-lockstep
  labels:
    app.kubernetes.io/name: lockstep-operator
    app.kubernetes.io/instance: lockstep
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: lockstep
rules:
  - apiGroups: [lockstep.dev]
    resources: [syncclusters]
    verbs: [get, list, watch, patch]
  - apiGroups: [lockstep.dev]
    resources: [syncclusters/status]
    verbs: [patch]
  - apiGroups: [lockstep.dev]
    resources: [syncqueues, synctopics, syncschedules, synccaches, syncusers]
    verbs: [get, list, watch, patch]
  - apiGroups: [lockstep.dev]
    resources: [syncqueues/status, synctopics/status, syncschedules/status, synccaches/status, syncusers/status, syncbackups/status, syncbackupschedules/status, syncrestores/status]
    verbs: [patch]
  - apiGroups: [lockstep.dev]
    resources: [syncbackups]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [lockstep.dev]
    resources: [syncbackupschedules]
    verbs: [get, list, watch, patch]
  - apiGroups: [lockstep.dev]
    resources: [syncrestores]
    verbs: [get, list, watch]
  - apiGroups: [batch]
    resources: [jobs]
    verbs: [get, create]
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, list, watch, create, patch, delete]
  # The only pod that it creates itself checks an image before any node runs it.
  - apiGroups: [""]
    resources: [pods]
    verbs: [list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [get, list, watch, patch, delete]
  - apiGroups: [""]
    resources: [services]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [""]
    resources: [serviceaccounts]
    verbs: [get, list, watch, create, patch]
  # Certificates, and the credentials of users. They are not watched: that would take the right to list all Secrets.
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, create, patch]
  # For spec.tls.issuerRef.
  - apiGroups: [cert-manager.io]
    resources: [certificates]
    verbs: [get, create, patch]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, list, watch, create, patch]
  # Looked at before: what is another's is left as it is. Deleted where the spec no longer wants them; so are
  # PodMonitors.
  - apiGroups: [networking.k8s.io]
    resources: [networkpolicies]
    verbs: [get, list, watch, create, patch, delete]
  - apiGroups: [monitoring.coreos.com]
    resources: [podmonitors]
    verbs: [get, list, watch, create, patch, delete]
  # Default requests and limits are fitted into them.
  - apiGroups: [""]
    resources: [limitranges]
    verbs: [list]
  # Why a StatefulSet's or a Job's pods are not created is said in events alone.
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
---
# Machines and volumes belong to no namespace: whether a node may be replaced depends on them.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: lockstep-lockstep-machines
  labels:
    app.kubernetes.io/name: lockstep-operator
    app.kubernetes.io/instance: lockstep
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: lockstep
rules:
  - apiGroups: [""]
    resources: [nodes]
    verbs: [get, list]
  - apiGroups: [""]
    resources: [persistentvolumes]
    verbs: [get]
  # Whether a cluster's allowedNamespaces selects a namespace.
  - apiGroups: [""]
    resources: [namespaces]
    verbs: [get]
  # Whether another release, which keeps a cluster, still does.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [get]

---
# Whoever may view or edit a namespace may do so with Lockstep's objects in it. Kubernetes adds the rights of
# view to edit, and those of edit to admin.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: lockstep-lockstep-view
  labels:
    app.kubernetes.io/name: lockstep-operator
    app.kubernetes.io/instance: lockstep
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: lockstep
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
  - apiGroups: [lockstep.dev]
    resources: [syncclusters, syncclusters/scale, syncqueues, synctopics, syncschedules, synccaches, syncusers, syncbackups, syncbackupschedules, syncrestores]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: lockstep-lockstep-edit
  labels:
    app.kubernetes.io/name: lockstep-operator
    app.kubernetes.io/instance: lockstep
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: lockstep
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
  - apiGroups: [lockstep.dev]
    resources: [syncclusters, syncclusters/scale, syncqueues, synctopics, syncschedules, synccaches, syncusers, syncbackups, syncbackupschedules, syncrestores]
    verbs: [create, update, patch, delete, deletecollection]

---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: lockstep-lockstep
  labels:
    app.kubernetes.io/name: lockstep-operator
    app.kubernetes.io/instance: lockstep
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: lockstep
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: lockstep-lockstep
subjects:
  - kind: ServiceAccount
    name: lockstep
    namespace: lockstep
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: lockstep-lockstep-machines
  labels:
    app.kubernetes.io/name: lockstep-operator
    app.kubernetes.io/instance: lockstep
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: lockstep
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: lockstep-lockstep-machines
subjects:
  - kind: ServiceAccount
    name: lockstep
    namespace: lockstep

---
# Its lease.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: lockstep
  namespace: lockstep
  labels:
    app.kubernetes.io/name: lockstep-operator
    app.kubernetes.io/instance: lockstep
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: lockstep
rules:
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [lockstep]
    verbs: [get, update]

---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: lockstep
  namespace: lockstep
  labels:
    app.kubernetes.io/name: lockstep-operator
    app.kubernetes.io/instance: lockstep
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: lockstep
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: lockstep
subjects:
  - kind: ServiceAccount
    name: lockstep
    namespace: lockstep

---
apiVersion: v1
kind: Service
metadata:
  name: lockstep-metrics
  namespace: lockstep
  labels:
    app.kubernetes.io/name: lockstep-operator
    app.kubernetes.io/instance: lockstep
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: lockstep
spec:
  selector:
    app.kubernetes.io/name: lockstep-operator
    app.kubernetes.io/instance: lockstep
  ports:
    - name: http
      port: 7403
      protocol: TCP
      targetPort: http

---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: lockstep
  namespace: lockstep
  labels:
    app.kubernetes.io/name: lockstep-operator
    app.kubernetes.io/instance: lockstep
    app.kubernetes.io/version: "0.5.0"
    app.kubernetes.io/component: operator
    app.kubernetes.io/part-of: lockstep
spec:
  replicas: 1
  selector:
    matchLabels:
      app.kubernetes.io/name: lockstep-operator
      app.kubernetes.io/instance: lockstep
  template:
    metadata:
      labels:
        app.kubernetes.io/name: lockstep-operator
        app.kubernetes.io/instance: lockstep
        app.kubernetes.io/version: "0.5.0"
        app.kubernetes.io/component: operator
        app.kubernetes.io/part-of: lockstep
    spec:
      serviceAccountName: lockstep
      terminationGracePeriodSeconds: 30
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: operator
          image: "lockstep-operator:dev"
          imagePullPolicy: IfNotPresent
          args: [run]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: POD_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: LOCKSTEP_OPERATOR_LEASE
              value: lockstep
            - name: LOCKSTEP_OPERATOR_NODE_IMAGE
              value: "lockstep-node:dev"
            - name: LOCKSTEP_OPERATOR_CLI_IMAGE
              value: "lockstep-cli:dev"
            - name: LOCKSTEP_OPERATOR_IMAGE
              value: "lockstep-operator:dev"
            - name: LOCKSTEP_OPERATOR_NAMESPACES
              value: ""
            - name: LOCKSTEP_OPERATOR_LOG
              value: "info"
            - name: LOCKSTEP_OPERATOR_LOG_JSON
              value: "true"
          ports:
            - name: http
              containerPort: 7403
              protocol: TCP
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 10
            timeoutSeconds: 3
          readinessProbe:
            httpGet:
              path: /readyz
              port: http
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            limits:
              memory: 256Mi
            requests:
              cpu: 100m
              memory: 48Mi
          securityContext:
            allowPrivilegeEscalation: false
            capabilities:
              drop:
              - ALL
            readOnlyRootFilesystem: true
      tolerations:
        - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    app.kubernetes.io/name: lockstep-operator
                    app.kubernetes.io/instance: lockstep
# Checksum: 3994047157 557078
