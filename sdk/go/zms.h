#ifndef ZMS_H
#define ZMS_H

/* Generated from sdk/c by cbindgen. CONTRIBUTING.md says how to update it. */

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

typedef enum {
  ZmsQueue_Results,
  ZmsQueue_Callbacks,
  ZmsQueue_Logs,
} ZmsQueue;

typedef enum {
  ZmsEnding_Done,
  ZmsEnding_Retry,
  ZmsEnding_RetryAfter,
  ZmsEnding_Permanent,
  ZmsEnding_DeadLetter,
} ZmsEnding;

typedef struct ZmsAdmission ZmsAdmission;

typedef struct ZmsAssignment ZmsAssignment;

typedef struct ZmsClient ZmsClient;

typedef struct ZmsSandbox ZmsSandbox;

typedef struct ZmsSubscription ZmsSubscription;

typedef struct ZmsTask ZmsTask;

typedef struct ZmsWorker ZmsWorker;

typedef struct {
  const uint8_t *data;
  size_t length;
} ZmsSlice;

typedef struct {
  uint64_t token;
  uint8_t failure;
  bool is_retryable;
  int32_t partition;
  int64_t offset;
  int64_t timestamp_ms;
  ZmsSlice text;
  ZmsSlice cause;
  void *handle;
} ZmsEvent;

typedef struct {
  const ZmsEvent *events;
  size_t count;
} ZmsEventList;

typedef struct {
  ZmsSlice deliveries;
  uint64_t assignment;
  int64_t wait_us;
  uint64_t timeout_ms;
  bool has_ended;
} ZmsStep;

ZmsTask *zms_connect(uint64_t token, ZmsSlice file, ZmsSlice settings, const ZmsSandbox *sandbox);

ZmsAdmission *zms_send(uint64_t token,
                       const ZmsClient *client,
                       ZmsQueue queue,
                       ZmsSlice message,
                       bool awaits_route);

ZmsTask *zms_admit(uint64_t token, ZmsAdmission *admission);

ZmsTask *zms_flush(uint64_t token, const ZmsClient *client);

ZmsTask *zms_health(uint64_t token, const ZmsClient *client);

ZmsTask *zms_metrics(uint64_t token);

ZmsSlice zms_messaging_system(ZmsSlice cluster);

ZmsTask *zms_close(uint64_t token, const ZmsClient *client, uint64_t timeout_ms);

void zms_client_free(ZmsClient *client);

void zms_task_end(ZmsTask *task);

ZmsSlice zms_version(void);

int32_t zms_events_open(ZmsQueue queue);

ZmsEventList zms_events_take(ZmsQueue queue);

void zms_set_log_level(int32_t level);

ZmsTask *zms_sandbox_start(uint64_t token, ZmsSlice clusters);

ZmsTask *zms_sandbox_topic(uint64_t token,
                           const ZmsSandbox *sandbox,
                           ZmsSlice topic,
                           int32_t partitions,
                           ZmsSlice cluster);

ZmsTask *zms_sandbox_group(uint64_t token, const ZmsSandbox *sandbox, ZmsSlice group, ZmsSlice topic);

ZmsTask *zms_sandbox_migrate(uint64_t token, const ZmsSandbox *sandbox, ZmsSlice topic, ZmsSlice cluster);

void zms_sandbox_free(ZmsSandbox *sandbox);

ZmsTask *zms_subscribe(uint64_t token,
                       const ZmsClient *client,
                       ZmsSlice group,
                       ZmsSlice settings,
                       uint64_t workers_token,
                       const uint64_t *assignments_token);

ZmsTask *zms_assignment_await_expiry(uint64_t token, const ZmsAssignment *assignment);

void zms_assignment_add_offset(ZmsAssignment *assignment, ZmsSlice log_id, int64_t offset);

void zms_assignment_end(ZmsAssignment *assignment, ZmsSlice failure);

void zms_subscription_pause(const ZmsSubscription *subscription, ZmsSlice partitions, bool pause);

ZmsTask *zms_subscription_seek(uint64_t token,
                               const ZmsSubscription *subscription,
                               ZmsSlice topic,
                               int32_t partition,
                               ZmsSlice to);

ZmsTask *zms_subscription_caught_up(uint64_t token, const ZmsSubscription *subscription);

ZmsTask *zms_subscription_ended(uint64_t token, const ZmsSubscription *subscription);

ZmsTask *zms_subscription_shutdown(uint64_t token, const ZmsSubscription *subscription, uint64_t timeout_ms);

void zms_subscription_free(ZmsSubscription *subscription);

ZmsStep zms_worker_next(uint64_t token,
                        ZmsWorker *worker,
                        ZmsEnding ending,
                        ZmsSlice reason,
                        uint64_t delay_ms,
                        ZmsSlice outputs);

ZmsTask *zms_worker_await_stop(uint64_t token, const ZmsWorker *worker);

ZmsTask *zms_worker_await_expiry(uint64_t token, const ZmsWorker *worker);

void zms_worker_free(ZmsWorker *worker);

#endif  /* ZMS_H */
