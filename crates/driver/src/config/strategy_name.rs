//! Aeron's names for the flow control of multicast and multi-destination publications.

use runtime::config::Setting;

use super::{FlowConfig, GroupStrategy};

/// A flow control strategy as Aeron's options name it: by a class of the Java driver, or by a
/// function or short name of the C driver. `None` if another option determines the strategy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StrategyName(pub Option<GroupStrategy>);

impl Setting for StrategyName {
    fn parse(text: &str) -> Result<Self, String> {
        let class = text.strip_prefix("io.aeron.driver.").unwrap_or(text);
        Ok(Self(match class.strip_suffix("Supplier").unwrap_or(class) {
            "" | "DefaultMulticastFlowControl" => None,
            "MaxMulticastFlowControl"
            | "aeron_max_multicast_flow_control_strategy_supplier"
            | "multicast_max" => Some(GroupStrategy::Max),
            "MinMulticastFlowControl"
            | "aeron_min_flow_control_strategy_supplier"
            | "multicast_min" => Some(GroupStrategy::Min),
            // The class `Preferred...` is the deprecated name of `Tagged...`.
            "TaggedMulticastFlowControl"
            | "PreferredMulticastFlowControl"
            | "aeron_tagged_flow_control_strategy_supplier"
            | "multicast_tagged" => Some(GroupStrategy::Tagged),
            _ => {
                return Err("expected Aeron's name for max, min or tagged flow control, such as \
                            io.aeron.driver.MinMulticastFlowControl"
                    .to_string());
            }
        }))
    }

    fn show(&self) -> String {
        match self.0 {
            None => "",
            Some(GroupStrategy::Max) => "io.aeron.driver.MaxMulticastFlowControl",
            Some(GroupStrategy::Min) => "io.aeron.driver.MinMulticastFlowControl",
            Some(GroupStrategy::Tagged) => "io.aeron.driver.TaggedMulticastFlowControl",
        }
        .to_string()
    }
}

impl FlowConfig {
    /// The strategy of publications whose channel has no `fc`. This is `group_strategy`, unless it
    /// has its default value. In that case, Aeron's options `group_supplier` and `group_class`
    /// determine the strategy, in this order.
    pub(crate) fn default_strategy(&self) -> GroupStrategy {
        if self.group_strategy != GroupStrategy::Max {
            return self.group_strategy;
        }
        self.group_supplier.0.or(self.group_class.0).unwrap_or(GroupStrategy::Max)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SUPPLIER: &str = "aeron.multicast.FlowControl.supplier";
    const CLASS: &str = "aeron.multicast.flow.control.strategy";

    /// The default strategy with these options.
    fn strategy(options: &[(&str, &str)]) -> GroupStrategy {
        let mut config = FlowConfig::default();
        for (name, value) in options {
            config.set(name, value).unwrap();
        }
        config.default_strategy()
    }

    #[test]
    fn names_from_the_java_and_c_drivers_select_a_strategy() {
        let class = |name: &str| format!("io.aeron.driver.{name}");
        assert_eq!(strategy(&[]), GroupStrategy::Max);
        assert_eq!(strategy(&[(CLASS, &class("MinMulticastFlowControl"))]), GroupStrategy::Min);
        let tagged = class("TaggedMulticastFlowControlSupplier");
        assert_eq!(strategy(&[(SUPPLIER, &tagged)]), GroupStrategy::Tagged);
        let function = "aeron_min_flow_control_strategy_supplier";
        assert_eq!(strategy(&[(SUPPLIER, function)]), GroupStrategy::Min);
        assert_eq!(strategy(&[(SUPPLIER, "multicast_tagged")]), GroupStrategy::Tagged);
        assert!(FlowConfig::default().set(SUPPLIER, "org.example.Own").is_err());
    }

    #[test]
    fn the_strategy_option_applies_only_if_the_supplier_option_is_the_default() {
        let min = (CLASS, "io.aeron.driver.MinMulticastFlowControl");
        let default = (SUPPLIER, "io.aeron.driver.DefaultMulticastFlowControlSupplier");
        assert_eq!(strategy(&[min, default]), GroupStrategy::Min);
        assert_eq!(strategy(&[min, (SUPPLIER, "multicast_max")]), GroupStrategy::Max);
        // Coracle's own option overrides both options of Aeron, unless it is `max`, its default.
        let own = ("coracle.multicast.flow.control", "tagged");
        assert_eq!(strategy(&[min, own]), GroupStrategy::Tagged);
    }
}
