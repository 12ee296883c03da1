case :${MODULEPATH:-}: in
*:'{{ vars.modules }}':*) ;;
*) export MODULEPATH='{{ vars.modules }}'"${MODULEPATH:+:$MODULEPATH}" ;;
esac
