package dohle

import (
	"strconv"
	"time"
)

// Rule is a failure that a test has asked for. Rules need the option [Failures], and are unknown after [Cluster.Reset].
type Rule struct {
	cluster *Cluster
	id      string
}

// Limit narrows a rule. Without limits, a rule applies to all requests of its API until it is removed.
type Limit struct {
	option string
}

// ForTopic applies a rule only to requests for this topic.
func ForTopic(name string) Limit {
	return Limit{"--topic=" + name}
}

// ForGroup applies a rule only to requests for this group.
func ForGroup(id string) Limit {
	return Limit{"--group=" + id}
}

// Times ends a rule when it has fired this often, which is at least once.
func Times(count int) Limit {
	return Limit{"--times=" + strconv.Itoa(count)}
}

// Fail answers requests with an error. Both have Kafka's names, such as Produce and NOT_ENOUGH_REPLICAS.
func (c *Cluster) Fail(api, kafkaError string, limits ...Limit) (*Rule, error) {
	return c.addRule("fail", limits, api, kafkaError)
}

// Delay delays the requests of an API, such as Fetch. Whole milliseconds count.
func (c *Cluster) Delay(api string, duration time.Duration, limits ...Limit) (*Rule, error) {
	return c.addRule("delay", limits, api, strconv.FormatInt(duration.Milliseconds(), 10))
}

// LoseResponse carries out the requests of an API, such as EndTxn, and closes their connection in the place of the
// response.
func (c *Cluster) LoseResponse(api string, limits ...Limit) (*Rule, error) {
	return c.addRule("lose-response", limits, api)
}

func (c *Cluster) addRule(action string, limits []Limit, values ...string) (*Rule, error) {
	var options []string
	for _, limit := range limits {
		options = append(options, limit.option)
	}

	id, err := c.ask(action, options, values...)
	if err != nil {
		return nil, err
	}

	return &Rule{cluster: c, id: id}, nil
}

// Fired counts the requests to which the rule has applied, also after it has ended.
func (r *Rule) Fired() (int, error) {
	count, err := r.cluster.ask("fired", nil, r.id)
	if err != nil {
		return 0, err
	}

	return strconv.Atoi(count)
}

// Remove ends the rule.
func (r *Rule) Remove() error {
	return r.cluster.do("remove", r.id)
}
